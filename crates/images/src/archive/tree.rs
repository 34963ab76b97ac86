//! Writes archive entries below one directory.
//!
//! *Guarantees*: nothing outside that directory is created or changed. The Linux kernel resolves
//! each parent with `openat2`, and the last component is replaced instead of followed.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufWriter, Read, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{self, AtFlags, FileType, Gid, Mode, OFlags, ResolveFlags, Uid};
use rustix::io::Errno;

use crate::error::{Error, ErrorKind};

const MAX_BYTES: u64 = 64 << 30;
const MAX_ENTRIES: u64 = 1_000_000;
const BLOCK: u64 = 4096;
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::CLOEXEC);

/// A user ID and a group ID.
pub(crate) type Owner = (u32, u32);

/// What the directory is to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// Its root file system: absolute paths and links begin here.
    Root,
    /// An ordinary directory: a path or link that leaves it is an error.
    Directory,
}

#[derive(Debug, Default)]
pub(crate) struct Metadata {
    pub(crate) mode: u32,
    pub(crate) owner: Option<Owner>,
    /// Seconds since 1970.
    pub(crate) modified: Option<i64>,
    pub(crate) xattrs: Vec<(OsString, Vec<u8>)>,
}

pub(crate) struct Tree {
    root: OwnedFd,
    pub(super) scope: Scope,
    /// For entries without an owner of their own.
    owner: Option<Owner>,
    pub(super) is_rootless: bool,
    /// By inode, the owners other than root that a rootless agent could not set.
    pub(crate) unset_owners: BTreeMap<u64, Owner>,
    /// By inode, the directories that were created as parents and have no entry of their own.
    pub(crate) implicit_directories: BTreeMap<u64, PathBuf>,
    bytes: u64,
    entries: u64,
}

pub(crate) fn is_rootless() -> bool {
    !rustix::process::geteuid().is_root()
}

fn escape() -> Error {
    Error::new(ErrorKind::Escape, "it escapes the target directory")
}

impl Tree {
    pub(crate) fn open(root: &Path, owner: Option<Owner>) -> Result<Self, Error> {
        let root = fs::open(root, DIRECTORY, Mode::empty())?;
        Ok(Self {
            root,
            scope: Scope::Root,
            owner,
            is_rootless: is_rootless(),
            unset_owners: BTreeMap::new(),
            implicit_directories: BTreeMap::new(),
            bytes: 0,
            entries: 0,
        })
    }

    /// Narrows it to a subdirectory, which is created.
    pub(crate) fn enter(mut self, path: &Path) -> Result<Self, Error> {
        self.root = self.ensure_directory(&self.relative(path)?)?;
        self.scope = Scope::Directory;
        Ok(self)
    }

    /// An estimate of the disk space used so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Normalizes the name of an entry.
    pub(crate) fn relative(&self, path: &Path) -> Result<PathBuf, Error> {
        if path.as_os_str().len() > 4096 {
            return Err(Errno::NAMETOOLONG.into());
        }
        let mut relative = PathBuf::new();
        for component in path.components() {
            match component {
                Component::Normal(name) => relative.push(name),
                Component::CurDir => {}
                Component::RootDir if self.scope == Scope::Root => {}
                Component::ParentDir if relative.pop() => {}
                Component::ParentDir | Component::RootDir | Component::Prefix(_) => {
                    return Err(escape());
                }
            }
        }
        Ok(relative)
    }

    /// Counts an entry against the limits, before it is written.
    pub(crate) fn count(&mut self, size: u64) -> Result<(), Error> {
        self.entries += 1;
        self.bytes = self.bytes.saturating_add(size.max(BLOCK));
        if self.bytes > MAX_BYTES || self.entries > MAX_ENTRIES {
            let gib = MAX_BYTES >> 30;
            let message =
                format!("the archive exceeds the limit of {gib} GiB or {MAX_ENTRIES} entries");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        Ok(())
    }

    fn open_directory(&self, path: &Path) -> Result<Option<OwnedFd>, Error> {
        let resolve = match self.scope {
            Scope::Root => ResolveFlags::IN_ROOT,
            Scope::Directory => ResolveFlags::BENEATH,
        };
        let path = Path::new(".").join(path);
        // A concurrent rename or mount anywhere on the node interrupts the resolution of `..`.
        for _ in 0..100 {
            return match fs::openat2(&self.root, &path, DIRECTORY, Mode::empty(), resolve) {
                Ok(directory) => Ok(Some(directory)),
                Err(Errno::AGAIN) => continue,
                Err(Errno::NOENT) => Ok(None),
                Err(Errno::XDEV) => Err(escape()),
                Err(Errno::NOSYS) => Err(Error::new(
                    ErrorKind::Io,
                    "unpacking needs Linux 5.6 or later",
                )),
                Err(error) => Err(error.into()),
            };
        }
        Err(Errno::AGAIN.into())
    }

    pub(super) fn ensure_directory(&mut self, path: &Path) -> Result<OwnedFd, Error> {
        if let Some(directory) = self.open_directory(path)? {
            return Ok(directory);
        }
        let (mut current, mut prefix) = (self.root.try_clone()?, PathBuf::new());
        for name in path {
            prefix.push(name);
            if let Some(next) = self.open_directory(&prefix)? {
                current = next;
                continue;
            }
            self.count(0)?;
            match fs::mkdirat(&current, name, Mode::RWXU) {
                // A symbolic link whose target is not in this tree.
                Err(Errno::EXIST) => return Err(escape()),
                result => result?,
            }
            current = open_child(&current, name)?;
            self.implicit_directories
                .insert(fs::fstat(&current)?.st_ino, prefix.clone());
            self.apply(
                current.as_fd(),
                &Metadata {
                    mode: 0o755,
                    ..Metadata::default()
                },
            )?;
        }
        Ok(current)
    }

    pub(super) fn parent<'a>(&mut self, path: &'a Path) -> Result<(OwnedFd, &'a OsStr), Error> {
        let (parent, name) = path
            .parent()
            .zip(path.file_name())
            .ok_or_else(|| Error::invalid("the path has no file name"))?;
        Ok((self.ensure_directory(parent)?, name))
    }

    /// Creates an entry in place of an earlier one of the same name.
    fn create<T>(
        &mut self,
        path: &Path,
        make: impl Fn(&OwnedFd, &OsStr) -> Result<T, Errno>,
    ) -> Result<T, Error> {
        let (parent, name) = self.parent(path)?;
        match make(&parent, name) {
            Err(Errno::EXIST) => {}
            result => return Ok(result?),
        }
        match fs::unlinkat(&parent, name, AtFlags::empty()) {
            Err(Errno::ISDIR) => fs::unlinkat(&parent, name, AtFlags::REMOVEDIR)?,
            result => result?,
        }
        Ok(make(&parent, name)?)
    }

    pub(crate) fn directory(&mut self, path: &Path, mut metadata: Metadata) -> Result<(), Error> {
        if self.is_rootless {
            // Otherwise the agent could neither fill nor delete it.
            metadata.mode |= 0o700;
        }
        if path.as_os_str().is_empty() {
            return Ok(());
        }
        let directory = self.create(path, |parent, name| {
            open_child(parent, name).or_else(|_| {
                fs::mkdirat(parent, name, Mode::RWXU)?;
                open_child(parent, name)
            })
        })?;
        self.implicit_directories
            .remove(&fs::fstat(&directory)?.st_ino);
        self.apply(directory.as_fd(), &metadata)
    }

    pub(crate) fn file(
        &mut self,
        path: &Path,
        mut content: impl Read,
        size: u64,
        metadata: &Metadata,
    ) -> Result<(), Error> {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let open = |parent: &OwnedFd, name: &OsStr| {
            fs::openat(parent, name, flags, Mode::RUSR | Mode::WUSR)
        };
        let file = File::from(self.create(path, open)?);
        let mut writer = BufWriter::with_capacity(size.min(256 << 10) as usize, &file);
        if io::copy(&mut content.by_ref().take(size), &mut writer)? < size {
            return Err(Error::invalid("the archive is truncated"));
        }
        writer.flush()?;
        if content.read(&mut [0])? > 0 {
            let message = format!("it exceeds its stated size of {size} bytes");
            return Err(Error::new(ErrorKind::TooLarge, message));
        }
        self.apply(file.as_fd(), metadata)
    }

    pub(super) fn symlink(
        &mut self,
        path: &Path,
        target: &Path,
        metadata: &Metadata,
    ) -> Result<(), Error> {
        if self.scope == Scope::Directory {
            self.relative(&path.with_file_name(target))?;
        }
        let (user, group) = self.ids(metadata);
        let link = self.create(path, |parent, name| {
            fs::symlinkat(target, parent, name)?;
            fs::chownat(parent, name, user, group, AtFlags::SYMLINK_NOFOLLOW)?;
            fs::statat(parent, name, AtFlags::SYMLINK_NOFOLLOW)
        })?;
        self.defer_owner(link.st_ino, metadata);
        Ok(())
    }

    pub(super) fn hard_link(&mut self, path: &Path, target: &Path) -> Result<(), Error> {
        let target = self.relative(target)?;
        if target == path {
            return Ok(());
        }
        let (from, old) = self.parent(&target)?;
        self.create(path, |parent, name| {
            fs::linkat(&from, old, parent, name, AtFlags::empty())
        })
    }

    pub(super) fn fifo(&mut self, path: &Path, metadata: &Metadata) -> Result<(), Error> {
        let fifo = self.create(path, |parent, name| {
            fs::mknodat(parent, name, FileType::Fifo, Mode::RUSR, 0)?;
            let flags = OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            fs::openat(parent, name, flags, Mode::empty())
        })?;
        self.apply(fifo.as_fd(), metadata)
    }

    fn ids(&self, metadata: &Metadata) -> (Option<Uid>, Option<Gid>) {
        let owner = metadata.owner.or(self.owner).filter(|_| !self.is_rootless);
        owner
            .map(|(user, group)| (Uid::from_raw(user), Gid::from_raw(group)))
            .unzip()
    }

    fn defer_owner(&mut self, inode: u64, metadata: &Metadata) {
        match metadata
            .owner
            .filter(|it| self.is_rootless && *it != (0, 0))
        {
            Some(owner) => self.unset_owners.insert(inode, owner),
            // It may have belonged to an entry that was replaced.
            None => self.unset_owners.remove(&inode),
        };
    }

    /// The owner comes first, because `chown` clears the setuid bit and file capabilities.
    fn apply(&mut self, file: BorrowedFd<'_>, metadata: &Metadata) -> Result<(), Error> {
        if let (user @ Some(_), group) = self.ids(metadata) {
            fs::fchown(file, user, group)?;
        } else if self.is_rootless {
            self.defer_owner(fs::fstat(file)?.st_ino, metadata);
        }
        for (name, value) in &metadata.xattrs {
            match fs::fsetxattr(file, name.as_os_str(), value, fs::XattrFlags::empty()) {
                Err(error @ (Errno::NOTSUP | Errno::PERM)) => {
                    tracing::warn!(?name, %error, "skipping an extended attribute");
                }
                result => result?,
            }
        }
        let allowed = match self.scope {
            Scope::Root => 0o7777,
            Scope::Directory => 0o755,
        };
        fs::fchmod(file, Mode::from_raw_mode(metadata.mode & allowed))?;
        if let Some(tv_sec) = metadata.modified {
            let time = fs::Timespec { tv_sec, tv_nsec: 0 };
            fs::futimens(
                file,
                &fs::Timestamps {
                    last_access: time,
                    last_modification: time,
                },
            )?;
        }
        Ok(())
    }
}

pub(super) fn open_child(parent: &OwnedFd, name: &OsStr) -> Result<OwnedFd, Errno> {
    fs::openat(parent, name, DIRECTORY | OFlags::NOFOLLOW, Mode::empty())
}
