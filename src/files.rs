//! Atomic replacement and size-limited reading of small files.

use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use kelson_reconciler_core::manifest::decode_text;

/// Replaces a file atomically and durably, preserving its permissions.
///
/// # Errors
/// The file cannot be written.
pub(crate) fn replace(path: &Path, content: &[u8]) -> Result<()> {
    kelson_atomic_file::replace(path, content, kelson_atomic_file::Mode::Preserve)
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Creates a missing directory with mode 0700, since it will hold specifications or keys.
///
/// # Errors
/// The directory cannot be created.
pub(crate) fn create_private_dir(path: &Path) -> Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700);
    let made = builder.create(path);
    made.with_context(|| format!("cannot create {}", path.display()))
}

/// Reads a file of at most `limit` bytes.
///
/// # Errors
/// When it cannot be read, or is longer.
pub(crate) fn read_bounded(path: &Path, limit: u64) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = File::open(path)
        .and_then(|file| file.take(limit.saturating_add(1)).read_to_end(&mut content))
        .with_context(|| format!("cannot read {}", path.display()))?;
    if u64::try_from(read).unwrap_or(u64::MAX) > limit {
        bail!("{} has more than {limit} bytes", path.display());
    }
    Ok(content)
}

/// Reads a text file of at most `limit` bytes, in any encoding that a manifest may have.
///
/// # Errors
/// It cannot be read, is longer, or is not text.
pub(crate) fn read_text(path: &Path, limit: u64) -> Result<String> {
    let bytes = read_bounded(path, limit)?;
    let text = decode_text(&bytes).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.into_owned())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_new_directory_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a/b");
        create_private_dir(&path).unwrap();
        create_private_dir(&path).unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o700);
    }

    #[test]
    fn a_file_is_replaced_and_read_back_up_to_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x.json");
        replace(&path, b"old").unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(read_bounded(&path, 3).unwrap(), b"new");
        assert!(read_bounded(&path, 2).is_err());
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_text_file_is_read_without_its_byte_order_mark() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        for bytes in [&b"\xef\xbb\xbfab"[..], b"\xff\xfea\0b\0", b"\xfe\xff\0a\0b"] {
            replace(&path, bytes).unwrap();
            assert_eq!(read_text(&path, 6).unwrap(), "ab");
        }
        replace(&path, b"a\n\xe9").unwrap();
        let error = format!("{:#}", read_text(&path, 6).unwrap_err());
        assert!(
            error.contains("x: the file is not UTF-8 (line 2, column 1)"),
            "{error}"
        );
    }

    #[test]
    fn a_symlink_at_the_temporary_path_is_not_followed() {
        let folder = tempfile::tempdir().unwrap();
        let [path, beside, other] = ["x", "x.new", "other"].map(|it| folder.path().join(it));
        std::fs::write(&other, b"old").unwrap();
        std::os::unix::fs::symlink(&other, beside).unwrap();
        replace(&path, b"new").unwrap();
        assert_eq!(read_bounded(&path, 3).unwrap(), b"new");
        assert_eq!(read_bounded(&other, 3).unwrap(), b"old");
    }

    #[test]
    fn a_replaced_file_keeps_its_permissions() {
        use std::os::unix::fs::PermissionsExt as _;
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("x");
        replace(&path, b"old").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        replace(&path, b"new").unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
    }
}
