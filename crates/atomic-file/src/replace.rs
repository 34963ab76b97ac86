//! The steps of a durable replacement.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

/// The permissions of a replaced file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Only the owner can read it, from its creation on.
    Private,
    /// Those of the file that it replaces; the umask decides for a new file.
    Preserve,
}

/// Replaces the content of `path`, by way of `PATH.new`.
///
/// # Errors
/// The file or its directory cannot be written or synced.
pub fn replace(path: &Path, content: &[u8], mode: Mode) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    // Never opened if it exists: in a working tree it could be a committed symbolic link.
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let permissions = match mode {
        Mode::Private => Some(fs::Permissions::from_mode(0o600)),
        Mode::Preserve => fs::metadata(path).ok().map(|old| old.permissions()),
    };
    let bits = permissions.as_ref().map_or(0o666, |it| it.mode());
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(bits)
        .open(&temporary)?;
    // The umask may have removed some of them.
    if let Some(permissions) = permissions.filter(|_| mode == Mode::Preserve) {
        file.set_permissions(permissions)?;
    }
    file.write_all(content)
        .and_then(|()| commit(&file, &temporary, path))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Syncs `file`, which the caller has written at `temporary`, and moves it to `path`.
///
/// # Errors
/// A sync or the rename fails.
pub fn commit(file: &File, temporary: &Path, path: &Path) -> io::Result<()> {
    file.sync_all()?;
    rename(temporary, path)
}

/// Moves a file that is already synced, and makes its new name durable.
///
/// # Errors
/// The rename or the sync of the directory fails.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    // The parent of a bare file name is empty.
    let directory = to.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn permissions_are_preserved_or_private_whatever_a_crash_left() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("key.pem");
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o666)).unwrap();
        for (mode, bits) in [(Mode::Preserve, 0o666), (Mode::Private, 0o600)] {
            fs::write(folder.path().join("key.pem.new"), "stale content").unwrap();
            replace(&path, b"new", mode).unwrap();
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(
                fs::metadata(&path).unwrap().permissions().mode() & 0o777,
                bits
            );
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        }
    }
}
