//! The container tools that `cargo xtask prepare` unpacks.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::programs;

/// The names of their folders.
pub const PACKAGES: [&str; 7] = [
    "busybox",
    "docker-registry",
    "nft",
    "runc",
    "skopeo",
    "slirp4netns",
    "umoci",
];

/// `PATH` with the container tools and the built programs in front.
///
/// # Errors
/// When the workspace cannot be found.
pub fn path() -> Result<OsString> {
    let packages = programs::workspace()?.join("target/test-packages");
    let mut all = PACKAGES
        .map(|name| packages.join(name).join("launcher"))
        .to_vec();
    all.push(packages.join("iptables/launcher"));
    all.extend(std::env::split_paths(&programs::path()?));
    Ok(std::env::join_paths(all)?)
}

/// A program on [`path`].
///
/// # Errors
/// When it is missing.
pub fn tool(name: &str) -> Result<PathBuf> {
    let found = std::env::split_paths(&path()?)
        .map(|it| it.join(name))
        .find(|it| it.is_file());
    let found = found.with_context(|| format!("{name} is missing; run `cargo xtask prepare`"))?;
    Ok(found.canonicalize()?)
}

/// Runs a command that must succeed, and returns its output.
pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot run {command:?}"))?;
    ensure!(
        output.status.success(),
        "{command:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
