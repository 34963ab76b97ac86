//! The helper modes of backups and restores. Both act on the working directory, as root of the
//! user namespace at a path, unless that is empty.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File, FileTimes};
use std::io::{self, ErrorKind};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{FallocateFlags, fallocate, statvfs, syncfs};
use rustix::mount::{MountFlags, mount_bind, mount_remount};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::thread::move_into_link_name_space;

use super::node::Node;
use super::volume::RECORD;
use crate::cgroup::unshare_mounts;

/// What a backup takes from a volume's directory: the data, and the record of its setup.
pub const BACKUP_ENTRIES: [&str; 2] = ["data", RECORD];
/// ST_NOSYMFOLLOW in the flags of `statvfs`.
const FOLLOWS_NO_LINKS: u64 = 0x2000;
/// The smallest hole that is restored.
const HOLE_BYTES: usize = 64 << 10;

fn enter(namespace: &OsStr) -> io::Result<()> {
    if !namespace.is_empty() {
        move_into_link_name_space(File::open(namespace)?.as_fd(), None)?;
    }
    Ok(())
}

/// The mode `ns-confine`: executes a program that dies with the agent, and for which Linux follows
/// no symbolic link in the directory. A task that swaps a directory for a link cannot redirect it.
pub(crate) fn confine(
    namespace: &OsStr,
    is_read_only: bool,
    program: &OsStr,
    arguments: &[OsString],
) -> io::Result<()> {
    enter(namespace)?;
    match unshare_mounts() {
        // Such an agent has no sandbox either, so its tasks can already access all that it can.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && namespace.is_empty() => {}
        unshared => {
            unshared?;
            let directory = std::env::current_dir()?;
            let mut flags = MountFlags::BIND
                | MountFlags::NOSYMFOLLOW
                | MountFlags::NOSUID
                | MountFlags::NODEV
                | MountFlags::NOEXEC;
            flags.set(MountFlags::RDONLY, is_read_only);
            mount_bind(&directory, &directory)?;
            mount_remount(&directory, flags, "")?;
            if statvfs(&directory)?.f_flag.bits() & FOLLOWS_NO_LINKS == 0 {
                return Err(io::Error::other("backups need Linux 5.10 or later"));
            }
            std::env::set_current_dir(directory)?;
        }
    }
    set_parent_process_death_signal(Some(Signal::KILL))?;
    Err(Command::new(program).args(arguments).exec())
}

/// The mode `ns-unstage`: durably moves a restored volume into the parent directory. Anyone with
/// the repository's password decides what a backup contains, so nothing else is taken.
pub(crate) fn unstage(namespace: &OsStr, punches_holes: bool) -> io::Result<()> {
    enter(namespace)?;
    let ([data, record], parent) = (BACKUP_ENTRIES, Path::new(".."));
    let stage = Node::open(Path::new("."))?;
    let root = stage.child(data)?.filter(|it| it.stat.is_dir());
    let root = root.ok_or_else(|| io::Error::other("the backup does not contain a volume"))?;
    if punches_holes {
        root.walk(&mut punch_holes)?;
    }
    syncfs(File::open(".")?)?;
    fs::rename(data, parent.join(data))?;
    if stage
        .child(record)?
        .is_some_and(|it| it.stat.is_file() && it.stat.nlink() == 1)
    {
        fs::rename(record, parent.join(record))?;
    }
    File::open(parent)?.sync_all()
}

/// Deallocates the blocks of a file that are all zero.
fn punch_holes(node: &Node) -> io::Result<()> {
    let (stat, step) = (&node.stat, HOLE_BYTES as u64);
    if !stat.is_file() || stat.len() < step {
        return Ok(());
    }
    node.set_mode(0o600)?;
    let file = File::options().read(true).write(true).open(node.path())?;
    let (mut block, zeros) = (vec![0; HOLE_BYTES], vec![0; HOLE_BYTES]);
    for offset in (0..stat.len() / step).map(|it| it * step) {
        file.read_exact_at(&mut block, offset)?;
        if block == zeros {
            match fallocate(
                &file,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                offset,
                step,
            ) {
                Err(rustix::io::Errno::OPNOTSUPP) => break,
                punched => punched?,
            }
        }
    }
    file.set_times(
        FileTimes::new()
            .set_accessed(stat.accessed()?)
            .set_modified(stat.modified()?),
    )?;
    node.set_mode(stat.mode())
}
