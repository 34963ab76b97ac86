//! Copies a directory of an image beside a volume, and moves the copy in.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{
    CWD, FileType, Mode, RenameFlags, XattrFlags, getxattr, listxattr, mknodat, renameat_with,
    setxattr,
};

use super::node::{Node, ignoring};

/// The first copy of each file with several links, by device and inode.
type Links = BTreeMap<(u64, u64), PathBuf>;

/// Copies the content of a directory into a private one, with owners, modes, times and attributes.
pub(super) fn copy(from: &Node, to: &Path, links: &mut Links) -> io::Result<()> {
    for child in from.children()? {
        let (name, node) = child?;
        let (path, stat) = (to.join(&name), &node.stat);
        if stat.is_dir() {
            fs::create_dir(&path)?;
            copy(&node, &path, links)?;
        } else if stat.is_symlink() {
            symlink(fs::read_link(from.path().join(&name))?, &path)?;
        } else if stat.file_type().is_fifo() {
            mknodat(CWD, &path, FileType::Fifo, Mode::empty(), 0)?;
        } else if !stat.is_file() {
            continue;
        } else if let Some(first) = links.get(&(stat.dev(), stat.ino())) {
            fs::hard_link(first, &path)?;
        } else {
            fs::copy(node.path(), &path)?;
            links.extend((stat.nlink() > 1).then_some(((stat.dev(), stat.ino()), path)));
        }
        let new = Node::open(to)?.child(&name)?.ok_or(ErrorKind::NotFound)?;
        new.set_access_like(&node)?;
        if stat.is_dir() || stat.is_file() {
            ignoring(ErrorKind::Unsupported, copy_attributes(&node, &new))?;
            File::open(new.path())?.set_modified(stat.modified()?)?;
        }
    }
    Ok(())
}

/// Copies the extended attributes that a layer can have, and no security label of the node.
fn copy_attributes(from: &Node, to: &Node) -> io::Result<()> {
    let mut names = vec![0_u8; listxattr(from.path(), &mut [0_u8; 0])?];
    if !names.is_empty() {
        listxattr(from.path(), names.as_mut_slice())?;
    }
    for name in names.split(|it| *it == 0) {
        if name.starts_with(b"user.")
            || matches!(name, b"security.capability" | b"system.posix_acl_access")
        {
            let mut value = vec![0_u8; 1 << 16];
            let length = getxattr(from.path(), name, value.as_mut_slice())?;
            value.truncate(length);
            setxattr(to.path(), name, &value, XattrFlags::empty())?;
        }
    }
    Ok(())
}

/// Moves the content of a directory into another. Idempotent. Existing entries stay, except that
/// placeholders are overwritten in place, because they may be mount points.
pub(super) fn merge(
    from: &Node,
    to: &Node,
    is_placeholder: &dyn Fn(&Node) -> bool,
) -> io::Result<()> {
    for child in from.children()? {
        let (name, new) = child?;
        let Some(old) = to.child(&name)? else {
            rename_new(&from.path().join(&name), &to.path().join(&name))?;
            continue;
        };
        if old.stat.is_dir() && new.stat.is_dir() {
            merge(&new, &old, is_placeholder)?;
        } else if old.stat.is_file() && new.stat.is_file() && is_placeholder(&old) {
            fs::copy(new.path(), old.path())?;
            File::open(old.path())?.sync_all()?;
        } else {
            continue;
        }
        if is_placeholder(&old) {
            old.set_access_like(&new)?;
        }
    }
    File::open(to.path())?.sync_all()
}

/// Renames an entry, unless a running container has taken the new name.
pub(super) fn rename_new(from: &Path, to: &Path) -> io::Result<()> {
    match renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE) {
        // NFS and older ZFS lack the flag.
        Err(rustix::io::Errno::INVAL) => fs::rename(from, to),
        renamed => ignoring(ErrorKind::AlreadyExists, renamed.map_err(Into::into)),
    }
}
