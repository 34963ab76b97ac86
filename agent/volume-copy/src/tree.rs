//! Access to a tree by descriptor, which a concurrent rename cannot redirect.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, openat};
use rustix::io::Errno;

use crate::error::{CopyError, Result};

/// Bounds recursion and open descriptors.
pub(crate) const MAX_DEPTH: usize = 256;

/// An inode of any type.
pub(crate) struct Node {
    pub(crate) handle: File,
    /// As of its opening.
    pub(crate) stat: Metadata,
    depth: usize,
}

fn check_name(name: &OsStr) -> Result<&OsStr> {
    match Path::new(name).file_name() == Some(name) {
        true => Ok(name),
        false => Err(CopyError::Protocol("a name that leaves its directory")),
    }
}

impl Node {
    /// Opens a directory that no workload controls.
    pub(crate) fn root(path: &Path) -> Result<Self> {
        Self::new(File::open(path)?, 0)
    }

    fn new(handle: File, depth: usize) -> Result<Self> {
        if depth > MAX_DEPTH {
            return Err(
                io::Error::other(format!("directories are nested over {MAX_DEPTH} deep")).into(),
            );
        }
        Ok(Self {
            stat: handle.metadata()?,
            handle,
            depth,
        })
    }

    /// A path that leads to this very inode.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd()).into()
    }

    /// The path of an entry, for calls that do not follow their last component.
    pub(crate) fn entry(&self, name: &OsStr) -> Result<PathBuf> {
        Ok(self.path().join(check_name(name)?))
    }

    pub(crate) fn child(&self, name: &OsStr) -> Result<Option<Self>> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        match openat(&self.handle, check_name(name)?, flags, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            opened => Self::new(opened?.into(), self.depth + 1).map(Some),
        }
    }

    /// The sorted entries of a directory; none for anything else.
    pub(crate) fn names(&self) -> Result<Vec<OsString>> {
        let entries = self
            .stat
            .is_dir()
            .then(|| fs::read_dir(self.path()))
            .transpose()?;
        let names = entries.into_iter().flatten().map(|it| Ok(it?.file_name()));
        let mut names: Vec<OsString> = match names.collect::<io::Result<_>>() {
            // The directory was deleted meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    /// Its identity, if it has several names.
    pub(crate) fn shared_inode(&self) -> Option<(u64, u64)> {
        (!self.stat.is_dir() && self.stat.nlink() > 1).then(|| (self.stat.dev(), self.stat.ino()))
    }

    /// The bytes of data in these entries, without holes.
    pub(crate) fn usage(&self, names: &[OsString]) -> Result<u64> {
        let mut sum = 0_u64;
        for name in names {
            if let Some(node) = self.child(name)? {
                let own = match node.stat.is_dir() {
                    true => node
                        .names()
                        .and_then(|it| node.usage(&it))
                        .map_err(|it| it.within(name))?,
                    false => {
                        node.stat.len().min(node.stat.blocks().saturating_mul(512))
                            / node.stat.nlink().max(1)
                    }
                };
                sum = sum.saturating_add(own);
            }
        }
        Ok(sum)
    }
}
