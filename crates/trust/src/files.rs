//! Reads small files up to a limit, and writes them atomically with private permissions.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use crate::error::TrustError;

/// Maximum size of a file that is read.
const MAX_FILE: u64 = 1 << 20;

/// Creates a directory and its parents with mode 0700.
pub(crate) fn create_private_dir(path: &Path) -> Result<(), TrustError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(path)
        .map_err(TrustError::io(path))
}

/// Replaces a file atomically and durably. No other user can read it at any point.
pub(crate) fn replace(path: &Path, content: &str) -> Result<(), TrustError> {
    kelson_atomic_file::replace(path, content.as_bytes(), kelson_atomic_file::Mode::Private)
        .map_err(TrustError::io(path))
}

/// Removes a file if it exists.
pub(crate) fn remove(path: &Path) -> Result<(), TrustError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(TrustError::io(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Reads a text file.
pub(crate) fn read(path: &Path) -> Result<String, TrustError> {
    let mut content = String::new();
    File::open(path)
        .and_then(|file| {
            file.take(MAX_FILE.saturating_add(1))
                .read_to_string(&mut content)
        })
        .map_err(TrustError::io(path))?;
    if u64::try_from(content.len()).unwrap_or(u64::MAX) > MAX_FILE {
        let what = path.display().to_string();
        return Err(TrustError::unusable(
            what,
            format!("it has more than {MAX_FILE} bytes"),
        ));
    }
    Ok(content)
}

/// Reads a text file if it exists.
pub(crate) fn read_if_exists(path: &Path) -> Result<Option<String>, TrustError> {
    match read(path) {
        Err(TrustError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_replaced_file_is_always_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        // A leftover from a killed writer.
        fs::write(folder.path().join("key.pem.new"), "half").unwrap();
        replace(&path, "new").unwrap();
        assert_eq!(read(&path).unwrap(), "new");
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert_eq!(read_if_exists(&folder.path().join("none")).unwrap(), None);
    }
}
