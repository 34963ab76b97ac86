//! The documents agree with the sources: paths and links, the generated references and the
//! commands of the README.
//!
//! `KELSON_BLESS=1 cargo test -p kelson --test documents` regenerates the references; read the diff
//! before you commit it. `tests/black_box/documents.rs` runs the commands in the documents.
#![expect(clippy::unwrap_used, reason = "tests")]

#[path = "documents/metrics.rs"]
mod metrics;
#[path = "documents/routes.rs"]
mod routes;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kelson_model::framework::Description;
use kelson_reconciler_core::manifest::{Kinds, read_value, reference};
use serde_json::{Value, json};

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

/// All files below a folder whose name ends so, without what is built.
fn files(folder: &Path, ending: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && name != "node_modules" && !name.starts_with('.') {
            found.extend(files(&path, ending));
        } else if name.ends_with(ending) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// All documents for readers.
fn documents() -> Vec<PathBuf> {
    let mut all = files(&root().join("docs"), ".md");
    all.extend(files(&root().join("decisions"), ".md"));
    all.extend(["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md"].map(|name| root().join(name)));
    all.push(root().join("tools/bench/RESULTS.md"));
    all
}

/// The anchor that a heading gets.
fn anchor(heading: &str) -> String {
    heading
        .trim_start_matches('#')
        .trim()
        .chars()
        .filter_map(|c| match c {
            ' ' => Some('-'),
            c if c.is_alphanumeric() || c == '-' || c == '_' => Some(c.to_ascii_lowercase()),
            _ => None,
        })
        .collect()
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let mut broken = Vec::new();
    for document in documents() {
        let text = read(&document);
        for link in text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next())
        {
            // In Go, `f[T]("name")` is a call.
            if link.contains("://") || link.starts_with('"') {
                continue;
            }
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                document.clone()
            } else {
                document.parent().unwrap().join(file)
            };
            let leads = target.exists()
                && (heading.is_empty()
                    || read(&target)
                        .lines()
                        .any(|line| line.starts_with('#') && anchor(line) == heading));
            if !leads {
                broken.push(format!("{}: {link}", document.display()));
            }
        }
    }
    assert_eq!(broken, Vec::<String>::new());
}

#[test]
fn every_path_that_the_documents_name_is_there() {
    let tops: BTreeSet<String> = std::fs::read_dir(root())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .filter(|name| name != "target" && !name.starts_with('.'))
        .collect();
    let mut missing = Vec::new();
    for document in documents() {
        let text = read(&document);
        let mut is_block = false;
        for line in text.lines() {
            if line.starts_with("```") {
                is_block = !is_block;
            }
            // Blocks are examples of what others have in their repositories.
            let quoted = line.split('`').skip(1).step_by(2).filter(|_| !is_block);
            for path in quoted {
                let is_ours = path
                    .split_once('/')
                    .is_some_and(|(top, _)| tops.contains(top));
                let is_plain = path
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
                if is_ours && is_plain && !root().join(path).exists() {
                    missing.push(format!("{}: {path}", document.display()));
                }
            }
        }
    }
    assert_eq!(missing, Vec::<String>::new());
}

#[test]
fn the_error_page_quotes_the_messages_in_the_sources() {
    let all = files(&root(), ".rs");
    let ours = all
        .iter()
        .filter(|path| !path.iter().any(|folder| folder == "tests"));
    let sources: String = ours.map(read).collect();
    let page = read("docs/operate/troubleshooting.md");
    // A message has spaces, and `…` for its variable parts.
    let quoted = page.split('`').skip(1).step_by(2);
    let reported = quoted.filter(|text| text.contains(' ') && !text.starts_with("kelson "));
    let parts = reported.flat_map(|text| text.split('…')).map(str::trim);
    let parts: Vec<&str> = parts.filter(|part| part.len() > 1).collect();
    assert!(parts.len() > 20, "{parts:?}");
    let missing = parts.into_iter().filter(|part| !sources.contains(part));
    assert_eq!(missing.collect::<Vec<_>>(), Vec::<&str>::new());
}

#[test]
fn only_the_upgrade_pages_name_releases_and_cluster_versions() {
    const EXEMPT: [&str; 8] = [
        "decisions",
        "tools/bench/RESULTS.md",
        "docs/reference/compatibility.md",
        "docs/operate/upgrade.md",
        // Generated.
        "docs/reference/manifests.md",
        "docs/reference/functions.md",
        // Not part of the manual.
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
    ];
    let changelog = read("CHANGELOG.md");
    let headings = changelog.lines().filter(|line| line.starts_with("## "));
    let commits = headings.filter_map(|line| line.split_once('(')?.1.get(..7));
    let mut banned: Vec<String> = commits.map(str::to_owned).collect();
    assert!(banned.len() >= 3, "{banned:?}");
    for link in ["", "s", " is", " is below"] {
        banned.extend((1..=9).map(|number| format!("cluster version{link} {number}")));
    }
    let mut found = Vec::new();
    for document in documents() {
        if !EXEMPT
            .iter()
            .any(|it| document.starts_with(root().join(it)))
        {
            let text = read(&document).to_lowercase();
            let named = banned.iter().filter(|it| text.contains(*it));
            found.extend(named.map(|it| format!("{}: {it}", document.display())));
        }
    }
    assert_eq!(found, Vec::<String>::new());
}

#[test]
fn the_readme_names_both_commands() {
    let readme = read("README.md");
    for command in ["cargo xtask demo", "cargo xtask test"] {
        assert!(
            readme.lines().any(|line| line.starts_with(command)),
            "README.md does not name {command}"
        );
    }
}

/// The built-in kinds.
fn kinds() -> Kinds {
    // Tests of the schedulers keep these files equal to what their components say.
    let descriptions = ["service", "batch", "daemon", "stateful"].map(|name| {
        let golden = read(format!("plugins/{name}/golden/description.json"));
        (name, serde_json::from_str::<Description>(&golden).unwrap())
    });
    let (kinds, errors) = Kinds::new(descriptions.iter().map(|(name, it)| (*name, it)));
    assert!(errors.is_empty(), "{errors:?}");
    kinds
}

fn walk(schema: &Value, path: &str, visit: &mut impl FnMut(&str, &Value)) {
    visit(path, schema);
    let parts = schema.get("properties").and_then(Value::as_object);
    for (name, part) in parts.into_iter().flatten() {
        walk(part, &format!("{path}/{name}"), visit);
    }
    if let Some(items) = schema.get("items") {
        walk(items, &format!("{path}/*"), visit);
    }
}

#[test]
fn every_built_in_field_has_a_sentence_and_unknown_ones_are_refused_at_every_level() {
    let kinds = kinds();
    for kind in ["Service", "Job", "CronJob", "Daemon", "Stateful"] {
        walk(kinds.schema(kind).unwrap(), kind, &mut |path, part| {
            // Agents name resources freely; the reconciler rejects typos of known names.
            if part.get("properties").is_some() && !path.ends_with("/resources") {
                let others = part.get("additionalProperties");
                assert_eq!(others, Some(&json!(false)), "{path}");
            }
            let sentence = part.get("description").and_then(Value::as_str);
            let has_sentence = sentence.is_some_and(|text| text.ends_with('.'));
            assert!(has_sentence || path.ends_with('*'), "{path}");
        });
    }
}

#[test]
fn the_page_about_where_tasks_go_shows_each_rule_as_a_service_takes_it() {
    let kinds = kinds();
    let page = read("docs/guides/placement.md");
    let (_, block) = page.split_once("```yaml\n").unwrap();
    let manifest = read_value(block.split("```").next().unwrap()).unwrap();
    kinds
        .normalise("Service", manifest.get("spec").unwrap())
        .unwrap();
    let examples = page
        .split('`')
        .filter(|text| text.starts_with("{attribute: "));
    let shown: Vec<Value> = examples.map(|text| read_value(text).unwrap()).collect();
    let spec = json!({"run": {"command": "web"}, "placement": {"constraints": shown}});
    kinds.normalise("Service", &spec).unwrap();
    let rules = "/properties/placement/properties/constraints/items/properties";
    let rules = kinds.schema("Service").unwrap().pointer(rules).unwrap();
    for name in rules.as_object().unwrap().keys() {
        assert!(shown.iter().any(|rule| rule.get(name).is_some()), "{name}");
    }
}

#[test]
fn the_page_about_volumes_shows_a_manifest_that_a_service_takes() {
    let page = read("docs/guides/volumes.md");
    let (_, block) = page.split_once("```yaml\n").unwrap();
    let manifest = read_value(block.split("```").next().unwrap()).unwrap();
    let spec = kinds().normalise("Service", manifest.get("spec").unwrap());
    assert!(spec.unwrap().get("volumes").is_some());
}

fn is_made_of_its_source(file: &str, page: &str) {
    if std::env::var_os("KELSON_BLESS").is_some() {
        std::fs::write(root().join(file), page).unwrap();
    }
    assert!(
        read(file) == page,
        "what {file} is made of has changed; if that is meant, run this test with KELSON_BLESS=1"
    );
}

#[test]
fn the_manifest_reference_matches_the_schemas() {
    is_made_of_its_source("docs/reference/manifests.md", &reference(&kinds()));
}

#[test]
fn the_function_reference_matches_the_scheduler_api() {
    let mut page = "# Scheduler API functions\n\nGenerated from `wit/`. \
                    See [Scheduler API](scheduler-api.md) for an overview.\n"
        .to_owned();
    for interface in [
        "scheduler",
        "tables",
        "outcome",
        "state",
        "clock",
        "limits",
        "log",
    ] {
        let (text, mut reported) = (read(format!("wit/{interface}.wit")), String::new());
        let mut lines = text.lines().map(|it| it.strip_prefix("    ").unwrap_or(it));
        while let Some(line) = lines.next() {
            if let Some(words) = line.strip_prefix("///") {
                reported += &format!("{}\n", words.strip_prefix(' ').unwrap_or(words));
            } else if line.starts_with("interface ") {
                page += &format!("\n## {interface}\n\n{}", std::mem::take(&mut reported));
            } else if line.starts_with("record ") || line.contains(": func(") {
                let name = line.trim_start_matches("record ").trim_start_matches('%');
                let (name, mut item) = (name.split([' ', ':']).next().unwrap(), line.to_owned());
                let end = if line.ends_with('{') { "\n}" } else { ";" };
                while !item.ends_with(end) {
                    item += &format!("\n{}", lines.next().unwrap());
                }
                let reported = std::mem::take(&mut reported);
                page += &format!("\n### {interface}.{name}\n\n```wit\n{item}\n```\n\n{reported}");
            }
        }
    }
    is_made_of_its_source("docs/reference/functions.md", &page);
}

#[test]
fn the_sdk_has_true_copies_of_the_api_and_licence_and_no_link() {
    let sdk = root().join("sdk/rust");
    let api = files(&root().join("wit"), "");
    for source in api.iter().chain([&root().join("LICENSE")]) {
        let name = source.strip_prefix(root()).unwrap().display();
        is_made_of_its_source(&format!("sdk/rust/{name}"), &read(source));
    }
    let copies = files(&sdk.join("wit"), "");
    assert_eq!(copies.len(), api.len(), "too many: {copies:?}");
    for file in files(&sdk, "") {
        let real = file.canonicalize().unwrap();
        assert!(real.starts_with(sdk.canonicalize().unwrap()), "{file:?}");
    }
}

/// Projects in Rust are built on a copy of the SDK's folder; this holds its crate to that folder.
#[test]
fn the_crate_of_the_sdk_has_the_scheduler_api_its_readme_and_its_licence() {
    let listed = std::process::Command::new(env!("CARGO"))
        .args(["package", "--package", "kelson-sdk", "--list"])
        .args(["--allow-dirty", "--frozen"])
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .unwrap();
    assert!(listed.status.success(), "{listed:?}");
    let files = String::from_utf8_lossy(&listed.stdout);
    for file in ["src/lib.rs", "wit/world.wit", "README.md", "LICENSE"] {
        assert!(files.lines().any(|it| it == file), "{file}: {files}");
    }
}

#[test]
fn each_language_example_has_at_most_300_lines_and_the_page_gives_the_count() {
    let read = |file: &str| {
        std::fs::read_to_string(format!("{}/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    };
    let examples = [
        "farm/src/lib.rs",
        "sentinel/sentinel.c",
        "gang/scheduler.go",
        "night-shift/scheduler.ts night-shift/shift.ts",
        "cron/scheduler.py cron/schedule.py",
        "sweep/src/main/java/scheduler/Scheduler.java",
    ];
    let mut row = "| lines of its example |".to_owned();
    for files in examples {
        let count = |file| read(&format!("examples/schedulers/{file}")).lines().count();
        let lines: usize = files.split(' ').map(count).sum();
        assert!(lines <= 300, "{files}: {lines}");
        row += &format!(" {lines} |");
    }
    assert!(read("docs/schedulers/README.md").contains(&row), "{row}");
}
