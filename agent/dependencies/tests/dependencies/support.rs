//! A node with its own cache and, optionally, its own programs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use kelson_dependencies::{Cache, CacheSettings, Control, Error, Host, Lockfile, Lookup};

pub(crate) const DEADLINE: Duration = Duration::from_secs(280);

/// Writes an executable. A child does it: one that this process had open could not be run while
/// another test forks.
pub(crate) fn program(path: &Path, content: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut write = Command::new("sh");
    write
        .args(["-c", r#"printf %s "$1" > "$0""#])
        .arg(path)
        .arg(content);
    assert!(write.status().unwrap().success());
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// A host that fetches no clients.
pub(crate) fn host_with(path: &Path) -> Host {
    Host::detect_with(|name| match name {
        "PATH" => Some(path.into()),
        "KELSON_FETCH_CLIENTS" => Some("false".into()),
        _ => None,
    })
}

pub(crate) fn cache_in(directory: &Path, host: Host) -> Cache {
    Cache::new(CacheSettings::new(directory.join("cache")), host)
}

pub(crate) fn wait_for<T>(mut look: impl FnMut() -> Option<T>) -> T {
    let started = Instant::now();
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(started.elapsed() < DEADLINE, "timed out");
        std::thread::sleep(Duration::from_millis(10));
    }
}

pub(crate) fn get_with(
    cache: &Cache,
    lockfile: &Lockfile,
    holder: &Path,
    control: Control<'_>,
) -> Result<PathBuf, Error> {
    wait_for(|| match cache.lookup(lockfile, holder) {
        Ok(Lookup::Busy) => None,
        Ok(Lookup::Ready(directory)) => Some(Ok(directory)),
        Ok(Lookup::Missing(installation)) => Some(installation.run(control)),
        Err(error) => Some(Err(error)),
    })
}

pub(crate) fn get(cache: &Cache, lockfile: &Lockfile, holder: &Path) -> Result<PathBuf, Error> {
    let control = Control {
        timeout: DEADLINE,
        cancelled: &AtomicBool::new(false),
        progress: &drop,
    };
    get_with(cache, lockfile, holder, control)
}
