//! Tells a store whose file system is not mounted from a new one. Both are an empty directory.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

/// A mount point of `/etc/fstab` that `directory` is in, and on which nothing is mounted.
pub(crate) fn missing_mount(directory: &Path) -> Option<PathBuf> {
    let table = fs::read("/etc/fstab").ok()?;
    let table = String::from_utf8_lossy(&table);
    let resolved = directory
        .ancestors()
        .find_map(|it| it.canonicalize().ok())?;
    table
        .lines()
        .filter(|it| !it.trim_start().starts_with('#'))
        .filter_map(|it| it.split_whitespace().nth(1))
        .map(|it| PathBuf::from(it.replace("\\040", " ")))
        // The root of a chroot need not be a mount.
        .filter(|it| it.is_absolute() && it.parent().is_some())
        .filter(|it| directory.starts_with(it) || resolved.starts_with(it))
        .find(|it| !is_mounted(it))
}

/// Also true if the system cannot tell, as before Linux 5.8.
fn is_mounted(point: &Path) -> bool {
    let root = StatxAttributes::MOUNT_ROOT;
    match statx(CWD, point, AtFlags::empty(), StatxFlags::empty()) {
        Ok(it) => it.stx_attributes.contains(root) || !it.stx_attributes_mask.contains(root),
        Err(error) => error != rustix::io::Errno::NOENT,
    }
}
