//! Chooses the directory of the compile cache.
//!
//! The cache holds native code that is run unchecked, so a directory outside the data directory is
//! used only if no other user can write to it or replace one of its ancestors.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};
use rustix::process::{getegid, geteuid};

use crate::host::HostError;

/// The cache's path below a cache home.
const SUBDIRECTORY: &str = "kelson/components";

/// Returns the compile cache of a kernel: `components` in its data directory if that exists or the
/// user has no usable cache, and the user's cache otherwise.
pub fn kernel_cache_dir(data_dir: &Path) -> PathBuf {
    let own = data_dir.join("components");
    if own.symlink_metadata().is_ok() {
        return own;
    }
    user_cache().unwrap_or_else(|error| {
        tracing::info!(%error, "no per-user compile cache; using the data directory");
        own
    })
}

/// Returns the compile cache of a command that has no data directory: the user's cache, or else a
/// private directory among the temporary files.
///
/// # Errors
/// Neither can be used safely.
pub fn command_cache_dir() -> Result<PathBuf, HostError> {
    user_cache().or_else(|_| {
        let home = std::env::temp_dir().join(format!("kelson-{}", geteuid().as_raw()));
        let directory = home.join(SUBDIRECTORY);
        create_private(&directory).map_err(|source| HostError::Cache { directory, source })
    })
}

/// `$XDG_CACHE_HOME/kelson/components`, or else the same below `$HOME/.cache`.
fn user_cache() -> io::Result<PathBuf> {
    let variable = |name: &str| {
        let path = std::env::var_os(name).map(PathBuf::from);
        path.filter(|path| path.is_absolute())
    };
    // System accounts have homes such as /nonexistent, which must not be created.
    let home = || Some(variable("HOME").filter(|it| it.is_dir())?.join(".cache"));
    let cache = variable("XDG_CACHE_HOME").or_else(home);
    let cache = cache.ok_or_else(|| io::Error::other("there is no home directory"))?;
    create_private(&cache.join(SUBDIRECTORY))
}

/// Creates a directory that only this user controls, and returns its path without symbolic links.
fn create_private(path: &Path) -> io::Result<PathBuf> {
    // Checked first too: under `sudo`, root must leave nothing in the caller's home.
    if let Some(existing) = path.ancestors().find(|it| it.exists()) {
        check_ancestors(&existing.canonicalize()?)?;
    }
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let path = path.canonicalize()?;
    check_ancestors(&path)?;
    // The sticky bit protects an ancestor, but would let others add files here.
    if fs::metadata(&path)?.mode() & 0o002 != 0 {
        return Err(exposed(&path));
    }
    access(&path, Access::WRITE_OK)?;
    Ok(path)
}

fn check_ancestors(path: &Path) -> io::Result<()> {
    let us = (geteuid().as_raw(), getegid().as_raw());
    for ancestor in path.ancestors() {
        let found = fs::metadata(ancestor)?;
        if !is_protected((found.uid(), found.gid()), found.mode(), us) {
            return Err(exposed(ancestor));
        }
    }
    Ok(())
}

/// Whether only this user and root can replace this user's entries of a directory.
fn is_protected((owner, group): (u32, u32), mode: u32, (uid, gid): (u32, u32)) -> bool {
    // With a user private group, the usual umask makes directories group-writable.
    let is_private_group = group == gid && gid == uid;
    let others_write = if is_private_group { 0o002 } else { 0o022 };
    let is_sticky = mode & 0o1000 != 0;
    (owner == uid || owner == 0) && (is_sticky || mode & others_write == 0)
}

fn exposed(path: &Path) -> io::Error {
    let message = format!(
        "another user can write to {}; set XDG_CACHE_HOME to a private directory",
        path.display()
    );
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn a_directory_is_protected_unless_another_user_owns_it_or_can_write_to_it() {
        let us = (1000, 1000);
        assert!(is_protected(us, 0o775, us));
        assert!(is_protected((0, 0), 0o1777, us));
        assert!(!is_protected(us, 0o777, us));
        assert!(!is_protected((1001, 1001), 0o700, us));
        assert!(!is_protected((1000, 100), 0o775, (1000, 100)));
        assert!(!is_protected(us, 0o700, (0, 0)));
    }

    #[test]
    fn nothing_is_created_below_a_world_writable_directory_even_through_a_link() {
        let root = tempfile::tempdir().unwrap();
        let (open, link) = (root.path().join("open"), root.path().join("link"));
        create_private(&open).unwrap();
        fs::set_permissions(&open, fs::Permissions::from_mode(0o777)).unwrap();
        symlink(&open, &link).unwrap();
        assert!(create_private(&link.join("cache")).is_err());
        assert!(!open.join("cache").exists());
    }
}
