//! The owner, mode, times and extended attributes of an inode.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use rustix::fs::{
    AtFlags, CWD, Timespec, Timestamps, XattrFlags, getxattr, listxattr, removexattr, setxattr,
    utimensat,
};
use rustix::io::Errno;
use rustix::process::{getegid, geteuid};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::tree::Node;

/// Other extended attributes, such as SELinux labels, belong to the node.
const COPIED: [&[u8]; 4] = [
    b"user.",
    b"trusted.",
    b"system.posix_acl_",
    b"security.capability",
];
/// The kernel's limit for a value and for a list of names.
const MAX_XATTR: usize = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Attributes {
    /// The agent's own user and group are 0, as they are in a rootless container.
    owner: (u32, u32),
    pub(crate) mode: u32,
    accessed: (i64, i64),
    modified: (i64, i64),
    extended: Vec<(Vec<u8>, Vec<u8>)>,
}

fn extended_names(node: &Node) -> Result<Vec<Vec<u8>>> {
    if matches!(
        listxattr(node.path(), &mut [0_u8; 1]),
        Ok(0) | Err(Errno::NOTSUP)
    ) {
        return Ok(Vec::new());
    }
    let mut list = vec![0_u8; MAX_XATTR];
    let length = listxattr(node.path(), list.as_mut_slice())?;
    list.truncate(length);
    let names = list
        .split(|it| *it == 0)
        .filter(|name| COPIED.iter().any(|it| name.starts_with(it)));
    Ok(names.map(<[u8]>::to_vec).collect())
}

fn map_id(id: u32, from: u32, to: u32) -> u32 {
    if id == from { to } else { id }
}

impl Attributes {
    pub(crate) fn of(node: &Node) -> Result<Self> {
        let (stat, mut extended) = (&node.stat, Vec::new());
        for name in extended_names(node)? {
            let mut value = vec![0_u8; MAX_XATTR];
            match getxattr(node.path(), name.as_slice(), value.as_mut_slice()) {
                Err(Errno::NODATA) => continue,
                length => value.truncate(length?),
            }
            extended.push((name, value));
        }
        Ok(Self {
            owner: (
                map_id(stat.uid(), geteuid().as_raw(), 0),
                map_id(stat.gid(), getegid().as_raw(), 0),
            ),
            mode: stat.mode(),
            accessed: (stat.atime(), stat.atime_nsec()),
            modified: (stat.mtime(), stat.mtime_nsec()),
            extended,
        })
    }

    /// The owner comes first, because changing it clears the setuid bit and file capabilities.
    pub(crate) fn apply(&self, node: &Node) -> Result<()> {
        let path = node.path();
        let (user, group) = (
            map_id(self.owner.0, 0, geteuid().as_raw()),
            map_id(self.owner.1, 0, getegid().as_raw()),
        );
        if (user, group) != (node.stat.uid(), node.stat.gid()) {
            chown(&path, Some(user), Some(group)).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot give it to {user}:{group} ({error}); the agent needs root or more subordinate IDs"))
            })?;
        }
        for name in extended_names(node)? {
            removexattr(&path, name.as_slice())?;
        }
        for (name, value) in &self.extended {
            setxattr(&path, name.as_slice(), value, XattrFlags::empty()).map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot set {}: {error}", name.escape_ascii()),
                )
            })?;
        }
        if !node.stat.is_symlink() {
            fs::set_permissions(&path, Permissions::from_mode(self.mode & 0o7777))?;
        }
        let [last_access, last_modification] =
            [self.accessed, self.modified].map(|(tv_sec, tv_nsec)| Timespec { tv_sec, tv_nsec });
        Ok(utimensat(
            CWD,
            &path,
            &Timestamps {
                last_access,
                last_modification,
            },
            AtFlags::empty(),
        )?)
    }
}
