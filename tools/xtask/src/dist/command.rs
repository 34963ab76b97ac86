//! Reads the flags of `cargo xtask dist`, and builds the packages that they select.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use super::output::write_checksums;
use super::platform::Platform;
use super::{archives, sdks};
use crate::shell;

const USAGE: &str =
    "usage: cargo xtask dist [--binary FILE] [--arm64] [--no-sdks] [--check], or dist --sdks";

struct Options {
    platform: Platform,
    /// Packed instead of a new build.
    binary: Option<PathBuf>,
    has_binary: bool,
    has_sdks: bool,
    is_checked: bool,
}

impl Options {
    fn parse(args: &[&str]) -> Result<Self> {
        let mut options = Self {
            platform: Platform::Host,
            binary: None,
            has_binary: args != ["--sdks"],
            has_sdks: true,
            is_checked: false,
        };
        if !options.has_binary {
            return Ok(options);
        }
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            match *arg {
                "--arm64" => options.platform = Platform::arm64(),
                "--no-sdks" => options.has_sdks = false,
                "--check" => options.is_checked = true,
                "--binary" => {
                    let file = args.next().context(USAGE)?;
                    let found = fs::canonicalize(file);
                    options.binary = Some(found.with_context(|| format!("cannot read {file}"))?);
                }
                _ => bail!(USAGE),
            }
        }
        Ok(options)
    }
}

/// Builds packages with the `dist` profile, and returns the folder of their programs. The binary
/// reports `commit`.
pub(crate) fn build_optimized(
    root: &Path,
    platform: Platform,
    commit: &str,
    packages: &[&str],
) -> Result<PathBuf> {
    // Cargo would otherwise build in `target/dist`, which holds only the packages.
    let mut target = shell::target_dir(root).join("optimized");
    let mut build = shell::cargo();
    build.args(["build", "--locked", "--profile=dist", "--target-dir"]);
    build.arg(&target).env("KELSON_COMMIT", commit);
    // That of `.ci/run` turns off link-time optimization.
    build.env_remove("RUSTC_WORKSPACE_WRAPPER");
    build.args(packages.iter().map(|it| format!("--package={it}")));
    platform.configure(root, &mut build)?;
    shell::run(root, &mut build)?;
    target.extend(platform.target());
    Ok(target.join("dist"))
}

/// Replaces the output directory with the selected packages and their checksums.
pub(crate) fn run(root: &Path, args: &[&str]) -> Result<()> {
    let options = Options::parse(args)?;
    let (platform, mut binary) = (options.platform, options.binary);
    if options.has_binary && binary.is_none() {
        ensure!(
            shell::has("dpkg-shlibdeps"),
            "packing needs Debian's dpkg-dev"
        );
        crate::setup::ensure_tools(root)?;
        let commit = shell::output(root, Command::new("git").args(["rev-parse", "HEAD"]))?;
        binary = Some(build_optimized(root, platform, commit.trim(), &["kelson"])?.join("kelson"));
    }
    let output = shell::target_dir(root).join(match platform {
        Platform::Host => "dist",
        Platform::CrossArm64 => "dist-arm64",
    });
    if output.exists() {
        fs::remove_dir_all(&output)?;
    }
    if let Some(binary) = binary {
        archives::pack(root, platform, &binary, &output)?;
    }
    if options.has_sdks {
        sdks::pack(root, &output)?;
    }
    print!("{}:\n{}", output.display(), write_checksums(&output)?);
    if options.is_checked {
        let mut check = platform.script(root)?;
        check.arg("tools/packaging/check.sh").arg(&output);
        shell::run(root, check.arg(env!("CARGO_PKG_VERSION")))?;
    }
    Ok(())
}
