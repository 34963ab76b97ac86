//! Installs the databases' software before the drill leaves the machine's network.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kelson_dependencies::{Cache, CacheSettings, Client, Control, Host, Lockfile, Lookup};
use kelson_testkit::{Look, programs, wait_for};

const TIMEOUT: Duration = Duration::from_secs(1800);

/// The cache of `kelson package test`. Each host gets an overlay of it.
pub(crate) const CACHE: &str = "/var/tmp/kelson-dependencies-0";

/// Prefers the system's Python, which every user can run.
pub(crate) fn path() -> String {
    format!("/usr/bin:{}", std::env::var("PATH").unwrap_or_default())
}

/// Installs what the packages need by default, for as long as `holder` exists. Returns `psql`.
pub(crate) fn install(holder: &Path) -> Result<PathBuf> {
    let host = Host::detect_with(|name| (name == "PATH").then(|| path().into()));
    let cache = Cache::new(CacheSettings::new(CACHE.into()), host);
    let control = Control {
        timeout: TIMEOUT,
        cancelled: &AtomicBool::new(false),
        progress: &drop,
    };
    let mut psql = None;
    for package in ["etcd", "postgresql", "valkey"] {
        for lockfile in default_lockfiles(package)? {
            let installed = wait_for("the software is installed", TIMEOUT, || {
                Ok(match cache.lookup(&lockfile, holder)? {
                    Lookup::Ready(directory) => Look::Found(directory),
                    Lookup::Missing(installation) => Look::Found(installation.run(control)?),
                    Lookup::Busy => Look::NotYet("another test installs it".to_owned()),
                })
            })?;
            // A host has another boot ID, and trusts only what has reached the disk.
            crate::cluster::eventually("it is synced", || {
                Ok(fs::metadata(installed.with_file_name("synced"))?)
            })?;
            psql = psql.or(Some(installed.join("bin/psql")).filter(|it| it.exists()));
        }
    }
    psql.context("no lockfile has psql")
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
