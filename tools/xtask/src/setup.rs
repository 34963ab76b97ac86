//! Installs what a fresh host lacks.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::shell;

/// What the schedulers are compiled to.
const GUEST_TARGET: &str = "wasm32-unknown-unknown";

/// Checks for git and a C compiler, and adds the target of the schedulers where it is missing.
pub(crate) fn ensure_tools(root: &Path) -> Result<()> {
    if !shell::has("git") {
        bail!("git is not on PATH; install it (Debian: apt-get install git)");
    }
    let compiler = std::env::var("CC").unwrap_or_else(|_| "cc".into());
    if !shell::has(&compiler) {
        bail!(
            "{compiler} is not on PATH; libgit2 is built from source and needs a C compiler (Debian: apt-get install gcc libc6-dev)"
        );
    }
    ensure_target(root, GUEST_TARGET)
}

/// Builds the binaries that are started as processes: `kelson` and the example server. Prints how
/// long that takes if nothing has been built yet.
pub(crate) fn build_programs(root: &Path) -> Result<()> {
    if !shell::target_dir(root).join("debug/kelson").is_file() {
        eprintln!(
            "building kelson and its dependencies: the first build takes five to fifteen minutes on two cores\n(cargo pauses at kelson-plugins-bundle while it builds the built-in schedulers)"
        );
    }
    shell::run(
        root,
        shell::cargo().args([
            "build",
            "--package",
            "kelson",
            "--package",
            "kelson-example-http",
        ]),
    )
}

/// Adds Rust's standard library for a target, if it is missing.
pub(crate) fn ensure_target(root: &Path, target: &str) -> Result<()> {
    let libraries = shell::output(
        root,
        Command::new("rustc").args(["--print", "target-libdir", "--target", target]),
    )?;
    if has_std(Path::new(libraries.trim())) {
        return Ok(());
    }
    if !shell::has("rustup") {
        bail!(
            "the target {target} is not installed, and rustup, which could add it, is not on PATH (https://rustup.rs)"
        );
    }
    shell::run(root, Command::new("rustup").args(["target", "add", target])).with_context(|| {
        format!("the build needs the target {target}, which cannot be added without a network")
    })
}

/// Does the folder hold a compiled standard library?
fn has_std(libraries: &Path) -> bool {
    std::fs::read_dir(libraries).is_ok_and(|mut entries| {
        entries.any(|e| e.is_ok_and(|e| e.file_name().to_string_lossy().starts_with("libstd-")))
    })
}
