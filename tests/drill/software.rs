//! Installs the databases' software before the drill leaves the machine's network.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

use anyhow::{Context as _, Result};
use kelson_dependencies::{Client, Lockfile};
use kelson_package_tester::prefetch;
use kelson_testkit::programs;

/// Installs what the packages need by default, for as long as `holder` exists. Returns `psql`.
pub(crate) fn install(holder: &Path) -> Result<PathBuf> {
    let mut installed = Vec::new();
    for package in ["etcd", "postgresql", "valkey"] {
        let lockfiles = default_lockfiles(package)?;
        installed.extend(prefetch(lockfiles, holder, &AtomicBool::new(false))?);
    }
    let mut programs = installed.iter().map(|it| it.join("bin/psql"));
    programs
        .find(|it| it.exists())
        .context("no lockfile has psql")
}

fn default_lockfiles(package: &str) -> Result<Vec<Lockfile>> {
    let folder = programs::workspace()?.join("catalog").join(package);
    let defaults = fs::read_to_string(folder.join("profiles/dev.yaml"))?;
    let mut all = Vec::new();
    for file in fs::read_dir(folder.join("base/locks"))? {
        let file = file?.path();
        let name = file.file_stem().unwrap().to_string_lossy();
        let version = name.strip_prefix(&format!("{package}-"));
        if version.is_none_or(|it| it == "none" || defaults.contains(&format!("version: \"{it}\"")))
        {
            let text = fs::read_to_string(&file)?;
            let client = if text.contains("--hash=") {
                Client::Pip
            } else {
                Client::Conda
            };
            all.push(Lockfile::parse(client, &text)?);
        }
    }
    Ok(all)
}
