//! Gives a task's files and output streams to its user.

use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::{AsFd, BorrowedFd};
use std::path::Path;

use rustix::fs::{AtFlags, Dir, FileType, Gid, Mode, OFlags, Uid, chownat, fchown, fstat, openat};
use rustix::io::Errno;

use super::Sandbox;

/// Bounds the recursion and the open descriptors.
const MAX_DEPTH: usize = 256;

impl Sandbox {
    fn owner(&self) -> (Option<Uid>, Option<Gid>) {
        (Some(Uid::from_raw(self.uid)), Some(Gid::from_raw(self.gid)))
    }

    /// Changes the owner of the work directory and the volumes.
    pub(super) fn own_files(&self) -> io::Result<()> {
        self.own_directories()
            .try_for_each(|it| own_directory(it, (self.uid, self.gid)))
    }

    /// Lets the user reopen a pipe or terminal, as a program that logs to `/dev/stdout` does.
    pub(super) fn own_stream(&self, stream: BorrowedFd<'_>) -> io::Result<()> {
        if stream.is_terminal() || FileType::from_raw_mode(fstat(stream)?.st_mode) == FileType::Fifo
        {
            let (uid, gid) = self.owner();
            fchown(stream, uid, gid)?;
        }
        Ok(())
    }
}

/// Gives a directory and its content to a user and group, unless it has them.
pub(crate) fn own_directory(path: impl AsRef<Path>, owner: (u32, u32)) -> io::Result<()> {
    own_tree(File::open(path)?.as_fd(), owner, MAX_DEPTH)
}

/// Follows no link. A directory is changed last, so one that has the owner can be skipped.
fn own_tree(directory: BorrowedFd<'_>, owner: (u32, u32), depth: usize) -> io::Result<()> {
    let stat = fstat(directory)?;
    if (stat.st_uid, stat.st_gid) == owner {
        return Ok(());
    }
    let too_deep = || {
        io::Error::other(format!(
            "cannot change the owner of directories nested over {MAX_DEPTH} deep"
        ))
    };
    let depth = depth.checked_sub(1).ok_or_else(too_deep)?;
    let (uid, gid) = (Some(Uid::from_raw(owner.0)), Some(Gid::from_raw(owner.1)));
    for entry in Dir::read_from(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match openat(directory, name, flags, Mode::empty()) {
            Ok(child) => own_tree(child.as_fd(), owner, depth)?,
            Err(Errno::NOTDIR | Errno::LOOP) => {
                chownat(directory, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW)?
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(fchown(directory, uid, gid)?)
}
