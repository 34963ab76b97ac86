//! The mode `disk-usage`: measures a task's directory and volumes.
//!
//! It is a process of its own so that it can enter the user namespace of a rootless container,
//! whose files the agent may not read, and so that a hung disk blocks nothing else.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, openat, statat, statvfs};
use serde::{Deserialize, Serialize};

use crate::namespaces::Handle;

/// The mode's input. Its output is a list of [`TreeUsage`]: the task's, then each volume's.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The task's directory, with its logs and writable layers.
    pub task: PathBuf,
    /// Its processes, which may hold deleted files open.
    pub pids: BTreeSet<u32>,
    /// The directories of its volumes.
    pub volumes: Vec<PathBuf>,
    /// The most entries to visit in each tree.
    pub limit: u64,
}

/// What a directory tree occupies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeUsage {
    /// Allocated bytes, so the holes of sparse files do not count.
    pub bytes: u64,
    /// Files and directories.
    pub inodes: u64,
    /// The file system.
    pub device: u64,
    /// Whether the scan stopped at its limit, or could not open a directory.
    pub is_partial: bool,
}

impl TreeUsage {
    fn add(&mut self, blocks: u64) {
        self.bytes = self.bytes.saturating_add(blocks.saturating_mul(512));
        self.inodes += 1;
    }
}

/// Measures a tree within its file system, without following links. Entries that vanish or cannot
/// be read are skipped.
pub fn measure(root: &Path, limit: u64) -> TreeUsage {
    let flags = OFlags::DIRECTORY | OFlags::CLOEXEC;
    let device = fs::metadata(root).map_or(0, |it| it.dev());
    let mut usage = TreeUsage {
        device,
        ..TreeUsage::default()
    };
    let mut open = Vec::from_iter(openat(CWD, root, flags, Mode::empty()).and_then(Dir::new));
    let (mut linked, mut visited) = (BTreeSet::new(), 0);
    while let Some(directory) = open.last_mut() {
        let (Some(Ok(entry)), Ok(parent)) = (directory.next(), directory.fd()) else {
            open.pop();
            continue;
        };
        let name = entry.file_name();
        if name == c"." || name == c".." {
            continue;
        }
        if visited == limit {
            usage.is_partial = true;
            break;
        }
        visited += 1;
        let stat = statat(parent, name, AtFlags::SYMLINK_NOFOLLOW).ok();
        let Some(stat) = stat.filter(|it| it.st_dev == device) else {
            continue;
        };
        if FileType::from_raw_mode(stat.st_mode) == FileType::Directory {
            let child = openat(parent, name, flags | OFlags::NOFOLLOW, Mode::empty());
            usage.is_partial |= child
                .as_ref()
                .is_err_and(|it| *it != rustix::io::Errno::NOENT);
            open.extend(child.and_then(Dir::new));
        } else if stat.st_nlink > 1 && !linked.insert(stat.st_ino) {
            continue;
        }
        usage.add(stat.st_blocks.unsigned_abs());
    }
    usage
}

/// Adds the deleted files that the task holds open, such as a log that was rotated away.
fn add_deleted(trees: &mut [TreeUsage], request: &Request) {
    // An overlay has a device number of its own, but the size of the file system below it.
    let size = |path: &Path| statvfs(path).map(|it| (it.f_blocks, it.f_frsize)).ok();
    let (own, mut seen) = (size(&request.task), BTreeSet::new());
    let tables = request
        .pids
        .iter()
        .flat_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")));
    for path in tables.flatten().flatten().map(|it| it.path()) {
        let is_deleted = |it: &fs::Metadata| it.is_file() && it.nlink() == 0;
        let Some(file) = fs::metadata(&path).ok().filter(is_deleted) else {
            continue;
        };
        let tree = match volume_of(&path) {
            Some(volume) => request
                .volumes
                .iter()
                .position(|it| it.ends_with(&volume))
                .map(|it| it + 1),
            None => (size(&path) == own).then_some(0),
        };
        if let Some(tree) = tree.and_then(|it| trees.get_mut(it))
            && seen.insert((file.dev(), file.ino()))
        {
            tree.add(file.blocks());
        }
    }
}

/// `vol_3/data`, if `/proc/PID/fd/N` was opened there through a bind mount or a symbolic link.
fn volume_of(descriptor: &Path) -> Option<String> {
    let process = descriptor.ancestors().nth(2)?;
    let info = fs::read_to_string(process.join("fdinfo").join(descriptor.file_name()?)).ok()?;
    let id = info
        .lines()
        .find_map(|it| it.strip_prefix("mnt_id:"))?
        .trim();
    let mounts = fs::read_to_string(process.join("mountinfo")).ok()?;
    let mount = mounts.lines().find(|it| it.split(' ').next() == Some(id));
    let root = mount
        .and_then(|it| it.split(' ').nth(3))
        .unwrap_or_default();
    let path = format!("{root}{}", fs::read_link(descriptor).ok()?.display());
    let (number, _) = path.split_once("/vol_")?.1.split_once("/data/")?;
    Some(format!("vol_{}/data", number.parse::<u64>().ok()?))
}

pub(crate) fn run() -> io::Result<()> {
    let request: Request = serde_json::from_str(&io::read_to_string(io::stdin())?)?;
    if let Ok(user) = File::open(Handle::User.path(&request.task)) {
        rustix::thread::move_into_link_name_space(user.as_fd(), None)?;
    }
    let mut own = measure(&request.task, request.limit);
    let scratch = measure(&request.task.join(crate::record::SCRATCH), request.limit);
    own.bytes += scratch.bytes;
    own.inodes += scratch.inodes;
    own.is_partial |= scratch.is_partial;
    let mut all = vec![own];
    all.extend(request.volumes.iter().map(|it| measure(it, request.limit)));
    add_deleted(&mut all, &request);
    println!("{}", serde_json::to_string(&all)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn links_and_holes_add_no_space_and_a_limit_ends_the_scan() {
        let root = tempfile::tempdir().unwrap();
        let deep = root.path().join("deeper/".repeat(20));
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("file"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(deep.join("file"), deep.join("again")).unwrap();
        std::os::unix::fs::symlink(root.path(), deep.join("loop")).unwrap();
        File::create(deep.join("sparse"))
            .unwrap()
            .set_len(1 << 30)
            .unwrap();
        let usage = measure(root.path(), u64::MAX);
        assert_eq!(
            (usage.bytes >> 20, usage.inodes, usage.is_partial),
            (1, 23, false)
        );
        assert!(measure(root.path(), 5).is_partial);
    }
}
