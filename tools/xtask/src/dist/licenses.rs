//! Collects the licence texts of the third-party code in the binary.
//!
//! *Caveats*: Cargo resolves features for the whole workspace, so the list can include a crate that
//! the binary does not link. It also has every licence of the C sources that a crate bundles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::output::write;
use super::platform::Platform;
use crate::shell;

/// How the names of licence files begin, in lower case.
const NAMES: [&str; 6] = [
    "licence",
    "license",
    "unlicense",
    "copying",
    "copyright",
    "notice",
];

/// Writes the licences of the crates, Rust's standard library and the web UI to a directory.
pub(super) fn collect(root: &Path, platform: Platform, folder: &Path) -> Result<()> {
    let rustc = |what| shell::output(root, Command::new("rustc").args(["--print", what]));
    let rust = Path::new(rustc("sysroot")?.trim()).join("share/doc/rust");
    let mut cargo = shell::cargo();
    cargo.args(["metadata", "--locked", "--format-version=1"]);
    let host = rustc("host-tuple")?;
    cargo.args([
        "--filter-platform",
        platform.target().unwrap_or(host.trim()),
    ]);
    let metadata = serde_json::from_str(&shell::output(root, &mut cargo)?)?;
    let crates = notices(&linked(&metadata), &rust.join("licenses"))?;
    write(&folder.join("crates.txt"), crates)?;
    let library = read(&rust.join("COPYRIGHT-library.html"))?;
    write(&folder.join("rust-standard-library.html"), library)?;
    let ui = read(&root.join("ui/generated/licenses.txt"))?;
    write(&folder.join("web-ui.txt"), ui)
}

/// Returns the third-party crates of the binary and its embedded schedulers, ordered by name.
fn linked(metadata: &Value) -> Vec<&Value> {
    let by_id = |path| list(metadata, path).map(|it| (text(it, "/id"), it));
    let packages: BTreeMap<&str, &Value> = by_id("/packages").collect();
    let nodes: BTreeMap<&str, &Value> = by_id("/resolve/nodes").collect();
    let is_root = |name: &str| name == "kelson" || name.starts_with("kelson-plugin-");
    let roots = packages.values().filter(|it| is_root(text(it, "/name")));
    let mut pending: Vec<&str> = roots.map(|it| text(it, "/id")).collect();
    let (mut seen, mut crates) = (BTreeSet::new(), Vec::new());
    while let Some(id) = pending.pop() {
        let Some((&package, &node)) = packages.get(id).zip(nodes.get(id)) else {
            continue;
        };
        let is_macro = list(package, "/targets").any(|it| text(it, "/kind/0") == "proc-macro");
        if is_macro || !seen.insert(id) {
            continue;
        }
        if !text(package, "/source").is_empty() {
            crates.push(package);
        }
        // Only build and development dependencies have a kind.
        let normal = list(node, "/deps")
            .filter(|it| list(it, "/dep_kinds").any(|kind| text(kind, "/kind").is_empty()));
        pending.extend(normal.map(|it| text(it, "/pkg")));
    }
    crates.sort_by_key(|it| (text(it, "/name"), text(it, "/version")));
    crates
}

/// Lists the crates, and then each distinct text once. A crate without a licence file gets the
/// standard texts of its declared licences, from the directory `standard`.
fn notices(crates: &[&Value], standard: &Path) -> Result<String> {
    let mut lines = vec!["Third-party crates in Kelson. Their licence texts follow.".to_owned()];
    let mut texts: Vec<String> = Vec::new();
    for package in crates {
        let (name, version) = (text(package, "/name"), text(package, "/version"));
        let declared = text(package, "/license");
        lines.push(format!("\n{name} {version}: {declared}"));
        lines.push(format!(
            "  Source: https://crates.io/crates/{name}/{version}"
        ));
        let authors = list(package, "/authors").filter_map(Value::as_str);
        lines.extend(authors.map(|it| format!("  Author: {it}")));
        let folder = Path::new(text(package, "/manifest_path")).parent();
        let folder = folder.with_context(|| format!("{name} has no manifest"))?;
        let mut files = license_files(folder)?;
        if !files.iter().any(|it| it.parent() == Some(folder)) {
            let terms = declared.split([' ', '/', '(', ')']);
            let terms = terms.filter(|it| !["", "AND", "OR", "WITH"].contains(it));
            files.extend(terms.map(|it| standard.join(format!("{it}.txt"))));
        }
        ensure!(!files.is_empty(), "{name} {version} has no licence");
        for file in files {
            let content = read(&file).with_context(|| format!("no licence text for {name}"))?;
            let index = texts.iter().position(|it| *it == content);
            let number = index.unwrap_or(texts.len()) + 1;
            if index.is_none() {
                texts.push(content);
            }
            let label = match file.strip_prefix(folder) {
                Ok(own) => own.display().to_string(),
                Err(_) => format!("Standard {}", file.strip_prefix(standard)?.display()),
            };
            lines.push(format!("  {label}: text {number}"));
        }
    }
    for (index, content) in texts.iter().enumerate() {
        lines.push(format!(
            "\n======== Text {} ========\n\n{content}",
            index + 1
        ));
    }
    Ok(lines.join("\n"))
}

/// Finds the licence files below a directory, in order.
fn license_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let (name, path) = (
            entry.file_name().to_string_lossy().to_lowercase(),
            entry.path(),
        );
        let is_named = NAMES.iter().any(|it| name.starts_with(it));
        let is_listed = folder.ends_with("LICENSES");
        if path.is_dir() {
            if !name.starts_with('.') {
                files.extend(license_files(&path)?);
            }
        } else if (is_named || is_listed) && path.extension().is_none_or(|it| it != "rs") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

fn read(file: &Path) -> Result<String> {
    let bytes = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn text<'a>(value: &'a Value, path: &str) -> &'a str {
    let found = value.pointer(path);
    found.and_then(Value::as_str).unwrap_or_default()
}

fn list<'a>(value: &'a Value, path: &str) -> std::slice::Iter<'a, Value> {
    let found = value.pointer(path).and_then(Value::as_array);
    found.map(Vec::as_slice).unwrap_or_default().iter()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn build_dependencies_and_macros_are_not_linked() {
        let package = |id: &str, kind: &str| json!({"id": id, "name": id, "source": "registry", "targets": [{"kind": [kind]}]});
        let edge = |id: &str, kind: Option<&str>| json!({"pkg": id, "dep_kinds": [{"kind": kind}]});
        let metadata = json!({
            "packages": [
                {"id": "kelson", "name": "kelson"},
                package("direct", "lib"), package("indirect", "lib"),
                package("cc", "lib"), package("derive", "proc-macro"),
            ],
            "resolve": {"nodes": [
                {"id": "kelson", "deps": [edge("direct", None), edge("cc", Some("build"))]},
                {"id": "direct", "deps": [edge("indirect", None), edge("derive", None)]},
                {"id": "indirect"}, {"id": "cc"}, {"id": "derive"},
            ]},
        });
        let names: Vec<&str> = linked(&metadata)
            .into_iter()
            .map(|it| text(it, "/name"))
            .collect();
        assert_eq!(names, ["direct", "indirect"]);
    }

    #[test]
    fn a_crate_without_a_licence_file_gets_the_standard_text_or_is_an_error() {
        let home = tempfile::tempdir().unwrap();
        let (folder, standard) = (home.path().join("a"), home.path().join("standard"));
        write(&folder.join("vendor/COPYING"), "bundled terms").unwrap();
        write(&standard.join("MIT.txt"), "standard terms").unwrap();
        let of = |license: &str| {
            let package = json!({"license": license, "manifest_path": folder.join("Cargo.toml")});
            notices(&[&package, &package], &standard)
        };
        let all = of("MIT").unwrap();
        for terms in ["bundled terms", "standard terms"] {
            assert_eq!(all.matches(terms).count(), 1, "{all}");
        }
        assert!(of("MIT AND Unknown").is_err());
    }
}
