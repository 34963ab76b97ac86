//! Reads the flags of `cargo xtask dist`, and builds the packages that they select.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

use super::output::write_checksums;
use super::{archives, sdks};
use crate::shell;

fn target_dir(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |it| root.join(it))
}

/// Builds packages with the `dist` profile, and returns the folder of their programs.
pub(crate) fn build_optimized(root: &Path, packages: &[&str]) -> Result<PathBuf> {
    // Cargo would otherwise build in `target/dist`, which holds only the packages.
    let target = target_dir(root).join("optimized");
    let mut build = shell::cargo();
    build.args(["build", "--locked", "--profile=dist", "--target-dir"]);
    build.arg(&target);
    build.args(packages.iter().map(|it| format!("--package={it}")));
    shell::run(root, &mut build)?;
    Ok(target.join("dist"))
}

/// Replaces `target/dist` with the selected packages and their checksums.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let binary = match args {
        ["--sdks"] => None,
        ["--binary", file] | ["--binary", file, "--no-sdks"] | ["--no-sdks", "--binary", file] => {
            Some(fs::canonicalize(file).with_context(|| format!("cannot read {file}"))?)
        }
        [] | ["--no-sdks"] => {
            crate::setup::ensure_tools(root)?;
            Some(build_optimized(root, &["kelson"])?.join("kelson"))
        }
        _ => bail!("usage: cargo xtask dist [--binary FILE] [--no-sdks], or dist --sdks"),
    };
    let output = target_dir(root).join("dist");
    if output.exists() {
        fs::remove_dir_all(&output)?;
    }
    if let Some(binary) = binary {
        archives::pack(root, &binary, &output)?;
    }
    if !args.contains(&"--no-sdks") {
        sdks::pack(root, &output)?;
    }
    print!("{}:\n{}", output.display(), write_checksums(&output)?);
    Ok(())
}
