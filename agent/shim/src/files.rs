//! Writes files into a task's directory, without escaping it or following symbolic links.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, mkdirat, openat, symlinkat, unlinkat};
use rustix::io::Errno;

/// Writes a file at a relative path below `root`, creating its parent directories.
///
/// Scripts (`#!`) and ELF binaries become executable, since a commit's blob has no mode.
///
/// # Errors
/// A path component is a symbolic link, `..`, or not a directory.
pub fn create_file(root: &Path, path: &str, content: &mut impl Read) -> std::io::Result<()> {
    let (at, name) = open_parent(root, path)?;
    let mut head = Vec::new();
    content.by_ref().take(4).read_to_end(&mut head)?;
    let create =
        OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut file = File::from(openat(&at, name, create, mode_of(&head))?);
    file.write_all(&head)?;
    std::io::copy(content, &mut file).map(drop)
}

/// Creates a symbolic link, with the same path checks as [`create_file`].
pub fn create_link(root: &Path, path: &str, target: &str) -> std::io::Result<()> {
    let (at, name) = open_parent(root, path)?;
    Ok(symlinkat(target, &at, name)?)
}

/// Like [`create_link`], in place of the link or mount point that an earlier run may have left.
pub fn replace_link(root: &Path, path: &str, target: &str) -> std::io::Result<()> {
    let (at, name) = open_parent(root, path)?;
    match unlinkat(&at, name, AtFlags::empty()) {
        Err(Errno::NOENT) => {}
        Err(Errno::ISDIR) => unlinkat(&at, name, AtFlags::REMOVEDIR)?,
        removed => removed?,
    }
    Ok(symlinkat(target, &at, name)?)
}

/// The mode for a file, based on its first bytes.
pub fn mode_of(content: &[u8]) -> Mode {
    if content.starts_with(b"#!") || content.starts_with(b"\x7fELF") {
        Mode::RWXU
    } else {
        Mode::RUSR | Mode::WUSR
    }
}

/// Creates and opens a path's parent directory, and returns it with the file name.
fn open_parent<'a>(root: &Path, path: &'a str) -> std::io::Result<(OwnedFd, &'a str)> {
    let directory = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC | OFlags::RDONLY;
    let mut at: OwnedFd = openat(CWD, root, directory, Mode::empty())?;
    let mut parts: Vec<&str> = path.split('/').collect();
    let name = parts.pop().unwrap_or_default();
    if name.is_empty()
        || name == "."
        || name == ".."
        || parts.iter().any(|part| matches!(*part, "" | "." | ".."))
    {
        return Err(std::io::Error::new(
            std::io::ErrorKind::InvalidInput,
            "the path is outside the task's directory",
        ));
    }
    for part in parts {
        match mkdirat(&at, part, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(error) => return Err(error.into()),
        }
        at = openat(&at, part, directory, Mode::empty())?;
    }
    Ok((at, name))
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn files_and_their_directories_are_created() {
        let root = tempfile::tempdir().unwrap();
        create_file(root.path(), "a/b/run.sh", &mut &b"#!/bin/sh\n"[..]).unwrap();
        create_file(root.path(), "a/index.html", &mut &b"hello"[..]).unwrap();
        let laid = std::fs::read_to_string(root.path().join("a/index.html")).unwrap();
        assert_eq!(laid, "hello");
        let mode = |path: &str| {
            std::fs::metadata(root.path().join(path))
                .unwrap()
                .permissions()
                .mode()
                & 0o777
        };
        assert_eq!((mode("a/b/run.sh"), mode("a/index.html")), (0o700, 0o600));
    }

    #[test]
    fn nothing_is_written_outside_and_no_link_is_followed() {
        let outside = tempfile::tempdir().unwrap();
        let root = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(outside.path(), root.path().join("link")).unwrap();
        std::os::unix::fs::symlink(outside.path().join("x"), root.path().join("file")).unwrap();
        for path in ["../x", "/x", "link/x", "file", "a/../../x", "", "a/", "."] {
            assert!(
                create_file(root.path(), path, &mut &b"x"[..]).is_err(),
                "{path}"
            );
        }
        assert_eq!(std::fs::read_dir(outside.path()).unwrap().count(), 0);
    }
}
