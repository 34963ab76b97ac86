//! Copies a file from git into a volume, where it becomes the application's data.

use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::image_copy::rename_new;
use super::node::{Node, ignoring};

/// A file with `seed: true`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seed {
    /// The agent's copy, with its mode.
    pub source: PathBuf,
    /// The destination, relative to the volume.
    pub path: PathBuf,
    /// Its user and group; by default those of its directory.
    pub owner: Option<(u32, u32)>,
}

/// FNV-1a. It only has to notice edits, and the shim links no hash library.
pub(super) fn checksum(path: &Path) -> io::Result<u64> {
    let mut bytes = BufReader::new(File::open(path)?).bytes();
    bytes.try_fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        Ok((sum ^ u64::from(byte?)).wrapping_mul(0x100_0000_01b3))
    })
}

/// The directory and the node of a regular file, unless a link is on the way.
pub(super) fn find_file(root: &Node, path: &Path) -> io::Result<Option<(Node, Node)>> {
    let (mut parent, mut at) = (None, root.reopen()?);
    for part in path.components() {
        let child = match part {
            Component::Normal(name) if at.stat.is_dir() => at.child(name)?,
            _ => None,
        };
        let Some(child) = child else {
            return Ok(None);
        };
        parent = Some(std::mem::replace(&mut at, child));
    }
    Ok(parent.map(|it| (it, at)).filter(|it| it.1.stat.is_file()))
}

/// Deletes a copy that still has the checksum `previous`, and returns whether it did.
pub(super) fn remove(root: &Node, path: &Path, previous: u64) -> io::Result<bool> {
    match find_file(root, path)?.zip(path.file_name()) {
        Some(((parent, file), name)) if checksum(&file.path())? == previous => {
            ignoring(
                ErrorKind::NotFound,
                fs::remove_file(parent.path().join(name)),
            )?;
            File::open(parent.path())?.sync_all().map(|()| true)
        }
        _ => Ok(false),
    }
}

/// Writes `content` into the inode of a copy that has the checksum `previous`, or that an
/// interrupted call left incomplete.
pub(super) fn overwrite(file: &Node, content: &[u8], previous: u64) -> io::Result<()> {
    let (path, length) = (file.path(), usize::try_from(file.stat.len()));
    let is_incomplete =
        length.is_ok_and(|it| it < content.len()) && content.starts_with(&fs::read(&path)?);
    if is_incomplete || checksum(&path)? == previous {
        fs::write(&path, content)?;
    }
    File::open(path)?.sync_all()
}

impl Seed {
    /// Writes the file atomically if it is new, or if its copy still has the checksum `previous`.
    pub(super) fn write(
        &self,
        root: &Node,
        temporary: &Path,
        previous: Option<u64>,
    ) -> io::Result<()> {
        let (parent, name) = self
            .path
            .parent()
            .zip(self.path.file_name())
            .ok_or(ErrorKind::IsADirectory)?;
        let parent = root.ensure(parent, true, &mut |_| ())?;
        let old = parent.child(name)?;
        let is_due = match &old {
            Some(old) => {
                previous.is_some() && old.stat.is_file() && previous == Some(checksum(&old.path())?)
            }
            None => previous.is_none(),
        };
        if !is_due {
            return Ok(());
        }
        fs::copy(&self.source, temporary)?;
        let (new, target) = (Node::open(temporary)?, parent.path().join(name));
        let (user, group) = self.owner.unwrap_or((parent.stat.uid(), parent.stat.gid()));
        match &old {
            Some(old) => new.set_access_like(old)?,
            None => new.set_owner(Some(user), Some(group))?,
        }
        File::open(temporary)?.sync_all()?;
        match old {
            Some(_) => fs::rename(temporary, target)?,
            None => rename_new(temporary, &target)?,
        }
        File::open(parent.path())?.sync_all()
    }
}
