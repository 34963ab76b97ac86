//! The dependency cache that tests share, and filling it for hosts that cannot download.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use kelson_dependencies::{Cache, CacheSettings, Control, Host, Lockfile, Lookup};
use rustix::process::geteuid;

use crate::cluster::POLL_INTERVAL;

/// The variable that names an agent's dependency cache.
pub const CACHE_VARIABLE: &str = "KELSON_DEPENDENCY_CACHE";
const INSTALL_TIMEOUT: Duration = Duration::from_secs(1800);
/// The `PATH` of a systemd unit.
const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The `PATH` of a host. It prefers the system's programs, which every user can run.
pub fn host_path() -> String {
    let own = std::env::var("PATH").unwrap_or_default();
    format!("{SYSTEM_PATH}:{own}")
}

/// The cache that the tests of this user share. Tasks of other users must be able to read it.
///
/// # Errors
/// It cannot be created, or belongs to another user.
pub fn cache_directory() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os(CACHE_VARIABLE) {
        return Ok(path.into());
    }
    let user = geteuid().as_raw();
    let path = Path::new("/var/tmp").join(format!("kelson-dependencies-{user}"));
    fs::create_dir_all(&path)
        .with_context(|| format!("cannot create {}; set {CACHE_VARIABLE}", path.display()))?;
    let is_own = path
        .symlink_metadata()
        .is_ok_and(|it| it.is_dir() && it.uid() == user);
    ensure!(
        is_own,
        "{} belongs to another user; set {CACHE_VARIABLE}",
        path.display()
    );
    Ok(path)
}

/// Installs the dependencies of one task into that cache, as a host's agent would, and returns
/// their directories. They are kept while `holder` exists. Blocks.
///
/// # Errors
/// An installation fails, times out or is cancelled.
pub fn prefetch(
    mut lockfiles: Vec<Lockfile>,
    holder: &Path,
    cancelled: &AtomicBool,
) -> Result<Vec<PathBuf>> {
    let host = Host::detect_with(|name| match name {
        "PATH" => Some(host_path().into()),
        "JAVA_HOME" => None,
        other => std::env::var_os(other),
    });
    Lockfile::link(&mut lockfiles);
    let runtimes = Vec::from_iter(lockfiles.iter().filter_map(|it| host.missing_runtime(it)));
    let cache = Cache::new(CacheSettings::new(cache_directory()?), host);
    let install = |it: &Lockfile| {
        let installed = install(&cache, it, holder, cancelled);
        installed.with_context(|| format!("cannot install a {} dependency", it.client()))
    };
    lockfiles.iter().chain(&runtimes).map(install).collect()
}

fn install(
    cache: &Cache,
    lockfile: &Lockfile,
    holder: &Path,
    cancelled: &AtomicBool,
) -> Result<PathBuf> {
    let started = Instant::now();
    let installed = loop {
        match cache.lookup(lockfile, holder)? {
            Lookup::Ready(directory) => break directory,
            Lookup::Missing(installation) => {
                break installation.run(Control {
                    timeout: INSTALL_TIMEOUT,
                    cancelled,
                    progress: &drop,
                })?;
            }
            Lookup::Busy => std::thread::sleep(POLL_INTERVAL),
        }
        ensure!(
            started.elapsed() < INSTALL_TIMEOUT && !cancelled.load(Ordering::Relaxed),
            "another process is still installing the same dependency"
        );
    };
    // A host has another boot ID, and trusts only an entry that is marked as synced.
    let marker = installed.with_file_name("synced");
    if !marker.exists() {
        rustix::fs::syncfs(fs::File::open(&installed)?)?;
        fs::write(marker, "")?;
    }
    Ok(installed)
}
