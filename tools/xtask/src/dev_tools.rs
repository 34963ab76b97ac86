//! Test tools and linters: from `PATH`, or else installed from conda-forge into `target/`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use crate::shell;

/// Each tool and the version to install.
const VERSIONS: &[(&str, &str)] = &[
    ("actionlint", "1.7"),
    ("cargo-deny", "0.19"),
    ("cargo-nextest", "0.9"),
    ("cosign", "3.0"),
    ("docker-compose", "5.5"),
    ("gitea", "1.25"),
    ("helm", "4.2"),
    ("mdbook", "0.5"),
    ("qemu-execve-aarch64", "10.2"),
    ("restic", "0.18"),
    ("ruff", "0.16"),
    ("shellcheck", "0.11"),
    ("weed", "4.18"),
];

/// Installs a tool if it is missing, and returns a `PATH` on which it is found.
pub(crate) fn find(root: &Path, tool: &str) -> Result<OsString> {
    if let Some(path) = find_installed(root, tool)? {
        return Ok(path);
    }
    path_with(install(root, tool, version_of(tool)?)?)
}

/// Returns a `PATH` on which a tool is found, unless it would have to be installed.
pub(crate) fn find_installed(root: &Path, tool: &str) -> Result<Option<OsString>> {
    if shell::has(tool) {
        return Ok(std::env::var_os("PATH"));
    }
    let programs = prefix_of(root, tool, version_of(tool)?).join("bin");
    let is_installed = programs.join(tool).is_file();
    is_installed.then(|| path_with(programs)).transpose()
}

fn version_of(tool: &str) -> Result<&'static str> {
    let known = VERSIONS.iter().find(|it| it.0 == tool).map(|it| it.1);
    known.with_context(|| format!("{tool} is not installed"))
}

fn prefix_of(root: &Path, tool: &str, version: &str) -> PathBuf {
    root.join(format!("target/test-packages/{tool}-{version}"))
}

/// Puts a folder first, because what `PATH` has under the tool's name does not start.
fn path_with(programs: PathBuf) -> Result<OsString> {
    let inherited = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::iter::once(programs).chain(std::env::split_paths(&inherited));
    Ok(std::env::join_paths(folders)?)
}

/// Installs a version of a tool from conda-forge, and returns its folder.
fn install(root: &Path, tool: &str, version: &str) -> Result<PathBuf> {
    let prefix = prefix_of(root, tool, version);
    let programs = prefix.join("bin");
    if !programs.join(tool).is_file() {
        let installer = ["micromamba", "mamba", "conda"]
            .into_iter()
            .find(|it| shell::has(it));
        let installer = installer
            .with_context(|| format!("{tool} is missing: install it, or install micromamba"))?;
        let package = match tool {
            "helm" => "kubernetes-helm",
            "weed" => "seaweedfs",
            _ => tool,
        };
        let mut install = Command::new(installer);
        install.args([
            "create",
            "--yes",
            "--override-channels",
            "--channel=conda-forge",
        ]);
        install
            .arg("--prefix")
            .arg(&prefix)
            .arg(format!("{package}={version}"));
        shell::output(root, &mut install).with_context(|| format!("cannot install {tool}"))?;
    }
    Ok(programs)
}

/// The folders with the restic of Debian 12, that of Debian 13, and the newest.
pub(crate) fn restic_versions(root: &Path) -> Result<OsString> {
    let folders = [
        build_restic(root, "0.14.0")?,
        install(root, "restic", "0.18")?,
        build_restic(root, "0.19.1")?,
    ];
    Ok(std::env::join_paths(folders)?)
}

/// Builds a version of restic that conda-forge lacks from its Go module, and returns its folder.
fn build_restic(root: &Path, version: &str) -> Result<PathBuf> {
    let programs = root.join(format!("target/test-packages/restic-{version}/bin"));
    if !programs.join("restic").is_file() {
        let module = format!("github.com/restic/restic/cmd/restic@v{version}");
        let mut go = Command::new("go");
        go.args(["install", &module]).env("GOBIN", &programs);
        shell::output(root, &mut go).with_context(|| format!("cannot build restic {version}"))?;
    }
    Ok(programs)
}

/// Like [`find`], and returns the tool's own path.
pub(crate) fn locate(root: &Path, tool: &str) -> Result<PathBuf> {
    let path = find(root, tool)?;
    let mut files = std::env::split_paths(&path).map(|it| it.join(tool));
    files
        .find(|it| it.is_file())
        .with_context(|| format!("{tool} is not installed"))
}
