//! File operations that follow no symbolic link, even if a container swaps entries meanwhile.

use std::ffi::OsString;
use std::fs::{self, File, Metadata, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, Gid, Mode, OFlags, ResolveFlags, Uid, chownat, open, openat, openat2};
use rustix::io::Errno;

use crate::proc::descriptor_path;

/// Bounds recursion and open descriptors.
const MAX_DEPTH: usize = 256;
const FLAGS: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// A file, directory or link, held by descriptor.
#[derive(Debug)]
pub(super) struct Node {
    file: File,
    depth: usize,
    /// As of its opening.
    pub(super) stat: Metadata,
}

impl Node {
    fn new(file: impl Into<File>, depth: usize) -> io::Result<Self> {
        if depth > MAX_DEPTH {
            return Err(io::Error::other(format!(
                "directories are nested over {MAX_DEPTH} deep"
            )));
        }
        let file = file.into();
        Ok(Self {
            stat: file.metadata()?,
            file,
            depth,
        })
    }

    /// Opens a path that no container controls.
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        Self::new(open(path, FLAGS, Mode::empty())?, 0)
    }

    /// The same node, with its current metadata.
    pub(super) fn reopen(&self) -> io::Result<Self> {
        Self::new(self.file.try_clone()?, self.depth)
    }

    /// A path that leads to this very inode.
    pub(super) fn path(&self) -> PathBuf {
        descriptor_path(&self.file).into()
    }

    /// The entry of this name, which must be one component.
    pub(super) fn child(&self, name: impl AsRef<Path>) -> io::Result<Option<Self>> {
        match openat(
            &self.file,
            name.as_ref(),
            FLAGS | OFlags::NOFOLLOW,
            Mode::empty(),
        ) {
            Err(Errno::NOENT) => Ok(None),
            opened => Self::new(opened?, self.depth + 1).map(Some),
        }
    }

    /// The entries of a directory; none for anything else.
    pub(super) fn children(
        &self,
    ) -> io::Result<impl Iterator<Item = io::Result<(OsString, Self)>>> {
        let entries = self
            .stat
            .is_dir()
            .then(|| fs::read_dir(self.path()))
            .transpose()?;
        let open = move |entry: io::Result<fs::DirEntry>| {
            let name = entry?.file_name();
            Ok(self.child(&name)?.map(|it| (name, it)))
        };
        Ok(entries
            .into_iter()
            .flatten()
            .map(open)
            .filter_map(io::Result::transpose))
    }

    pub(super) fn is_empty(&self) -> io::Result<bool> {
        Ok(self.children()?.next().transpose()?.is_none())
    }

    /// Visits a tree, each directory after its content.
    pub(super) fn walk(&self, visit: &mut dyn FnMut(&Self) -> io::Result<()>) -> io::Result<()> {
        for child in self.children()? {
            child?.1.walk(visit)?;
        }
        visit(self)
    }

    /// Finds a directory as a container would whose root this is.
    pub(super) fn resolve(&self, path: &Path) -> io::Result<Option<Self>> {
        // A rename or mount anywhere on the node interrupts the resolution of `..`.
        for _ in 0..100 {
            return match openat2(
                &self.file,
                path,
                FLAGS | OFlags::DIRECTORY,
                Mode::empty(),
                ResolveFlags::IN_ROOT,
            ) {
                Err(Errno::AGAIN) => continue,
                Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
                opened => Self::new(opened?, 0).map(Some),
            };
        }
        Err(Errno::AGAIN.into())
    }

    /// Opens a relative path, and creates what is missing with the owner and mode of its parent. A
    /// link on the way is [`ErrorKind::NotADirectory`].
    pub(super) fn ensure(
        &self,
        path: &Path,
        is_directory: bool,
        on_created: &mut dyn FnMut(&Self),
    ) -> io::Result<Self> {
        let (mut at, mut parts) = (self.reopen()?, path.components().peekable());
        while let Some(part) = parts.next() {
            let name = match part {
                Component::Normal(name) => name,
                Component::CurDir => continue,
                _ => {
                    return Err(io::Error::other(
                        "the path must be relative, without \"..\"",
                    ));
                }
            };
            let (new, mut is_new) = (at.path().join(name), false);
            if at.child(name)?.is_none() {
                let created = match is_directory || parts.peek().is_some() {
                    true => fs::create_dir(new),
                    false => File::create_new(new).map(drop),
                };
                is_new = created.is_ok();
                ignoring(ErrorKind::AlreadyExists, created)?;
            }
            let next = at.child(name)?.ok_or(ErrorKind::NotFound)?;
            if next.stat.is_symlink() {
                let message = format!(
                    "\"{}\" is a symbolic link, which could lead out of the mount",
                    name.display()
                );
                return Err(io::Error::new(ErrorKind::NotADirectory, message));
            }
            if is_new {
                next.set_owner(Some(at.stat.uid()), Some(at.stat.gid()))?;
                next.set_mode(at.stat.mode() & if next.stat.is_dir() { 0o3777 } else { 0o666 })?;
                on_created(&next);
            }
            at = next.reopen()?;
        }
        Ok(at)
    }

    pub(super) fn set_owner(&self, user: Option<u32>, group: Option<u32>) -> io::Result<()> {
        let (user, group) = (user.map(Uid::from_raw), group.map(Gid::from_raw));
        Ok(chownat(&self.file, "", user, group, AtFlags::EMPTY_PATH)?)
    }

    /// Does nothing to a link, which has no mode.
    pub(super) fn set_mode(&self, mode: u32) -> io::Result<()> {
        match self.stat.is_symlink() {
            true => Ok(()),
            false => fs::set_permissions(self.path(), Permissions::from_mode(mode & 0o7777)),
        }
    }

    /// Takes the owner, and then the mode, since `chown` clears the setuid bit.
    pub(super) fn set_access_like(&self, other: &Self) -> io::Result<()> {
        self.set_owner(Some(other.stat.uid()), Some(other.stat.gid()))?;
        self.set_mode(other.stat.mode())
    }
}

pub(super) fn ignoring(kind: ErrorKind, result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == kind => Ok(()),
        other => other,
    }
}
