//! The names of rotated log files, and the count of the bytes that rotation has deleted.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

/// The path of the file that was rotated `age` times; 0 is the current file.
pub fn rotated_path(path: &Path, age: u32) -> PathBuf {
    if age == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{age}"));
    PathBuf::from(name)
}

/// The file whose presence means that rotation has deleted output of this log.
pub fn loss_marker(path: &Path) -> PathBuf {
    path.with_extension("lost")
}

/// The bytes that rotation has deleted; `None` if an older shim has left its marker empty.
pub fn lost_bytes(path: &Path) -> Option<u64> {
    fs::read(loss_marker(path)).map_or(Some(0), |it| it.try_into().ok().map(u64::from_le_bytes))
}

/// Adds to the count of [`lost_bytes`].
///
/// # Errors
/// The marker cannot be written.
pub fn record_loss(path: &Path, bytes: u64) -> std::io::Result<()> {
    let total = lost_bytes(path).unwrap_or_default().saturating_add(bytes);
    let mut marker = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(false)
        .open(loss_marker(path))?;
    marker.write_all(&total.to_le_bytes())
}
