//! Converts the deletion markers of OCI layers to those of overlayfs.

use std::ffi::OsStr;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use rustix::fs::{self, AtFlags, FileType, Mode, XattrFlags};
use rustix::io::Errno;

use super::tree::{Tree, open_child};
use crate::error::Error;

fn opaque_attribute(is_rootless: bool) -> &'static str {
    if is_rootless {
        "user.overlay.opaque"
    } else {
        "trusted.overlay.opaque"
    }
}

/// Whether a directory hides its namesakes in lower layers.
pub(crate) fn is_opaque(directory: &Path, is_rootless: bool) -> bool {
    let mut value = [0_u8];
    fs::lgetxattr(directory, opaque_attribute(is_rootless), &mut value[..]).is_ok()
        && value == *b"y"
}

fn make_opaque(tree: &Tree, directory: &OwnedFd) -> Result<(), Error> {
    fs::fsetxattr(
        directory,
        opaque_attribute(tree.is_rootless),
        b"y",
        XattrFlags::empty(),
    )
    .map_err(unsupported)
}

fn unsupported(error: Errno) -> Error {
    match error {
        Errno::PERM | Errno::NOTSUP => Error::from(error).context(
            "cannot store an overlayfs whiteout; put the data directory on ext4, XFS or Btrfs",
        ),
        _ => error.into(),
    }
}

/// Writes the entry if it is a whiteout, and returns whether it was. A whiteout deletes only from
/// lower layers, so an entry of its own layer stays.
pub(super) fn convert(tree: &mut Tree, path: &Path) -> Result<bool, Error> {
    let Some(deleted) = path
        .file_name()
        .and_then(|it| it.as_bytes().strip_prefix(b".wh."))
    else {
        return Ok(false);
    };
    let ((parent, _), name) = (tree.parent(path)?, OsStr::from_bytes(deleted));
    match deleted {
        b"" | b"." | b".." => return Err(Error::invalid("the whiteout names no file")),
        b".wh..opq" => make_opaque(tree, &parent)?,
        _ => match fs::mknodat(&parent, name, FileType::CharacterDevice, Mode::empty(), 0) {
            Err(Errno::EXIST) => {
                if let Ok(directory) = open_child(&parent, name) {
                    make_opaque(tree, &directory)?;
                }
            }
            result => result.map_err(unsupported)?,
        },
    }
    Ok(true)
}

/// Turns a whiteout into an opaque directory, when the same layer re-creates what it deleted.
pub(super) fn recreate_directory(tree: &mut Tree, path: &Path) -> Result<(), Error> {
    if path.file_name().is_none() {
        return Ok(());
    }
    let (parent, name) = tree.parent(path)?;
    let stat = fs::statat(&parent, name, AtFlags::SYMLINK_NOFOLLOW);
    if stat.is_ok_and(|it| FileType::from_raw_mode(it.st_mode) == FileType::CharacterDevice) {
        fs::unlinkat(&parent, name, AtFlags::empty())?;
        let directory = tree.ensure_directory(path)?;
        make_opaque(tree, &directory)?;
    }
    Ok(())
}
