//! Lists the committed web UI bundle for `src/processes/web_ui.rs`, so a build needs no Node.js,
//! and records the commit.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const BUNDLE: &str = "ui/generated";
/// `git archive` replaces this with the commit.
const ARCHIVED: &str = "$Format:%H$";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed={BUNDLE}");
    println!("cargo::rerun-if-env-changed=KELSON_COMMIT");
    let commit = env::var("KELSON_COMMIT").ok().or_else(commit);
    println!(
        "cargo::rustc-env=KELSON_BUILT_FROM={}",
        commit.unwrap_or_default()
    );
    let mut files = Vec::new();
    collect(Path::new(BUNDLE), &mut files)
        .map_err(|error| format!("cannot list {BUNDLE}: {error}"))?;
    files.sort();
    let mut table = String::new();
    for file in &files {
        let name = file.strip_prefix(BUNDLE)?;
        let path = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/", {file:?})"#);
        table.push_str(&format!("({name:?}, include_bytes!({path})),\n"));
    }
    let output = Path::new(&env::var("OUT_DIR")?).join("ui_bundle.rs");
    Ok(fs::write(output, format!("&[\n{table}]"))?)
}

/// The commit of this checkout or archive, never that of a repository around it.
fn commit() -> Option<String> {
    if !Path::new(".git").exists() {
        return (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned());
    }
    let git = |args: &[&str]| {
        let output = Command::new("git").arg("rev-parse").args(args).output();
        let output = output.ok().filter(|it| it.status.success())?;
        Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
    };
    let branch = git(&["--symbolic-full-name", "HEAD"])?;
    // The reflog covers a packed branch, whose file does not exist yet.
    for name in ["HEAD", "logs/HEAD", "reftable", &branch] {
        let file = git(&["--git-path", name])?;
        if Path::new(&file).exists() {
            println!("cargo::rerun-if-changed={file}");
        }
    }
    git(&["HEAD"])
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
