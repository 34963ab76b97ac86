//! Runs an installation of a root agent as another user, because packages can contain code.
//!
//! *Flow*: a thread mounts a staging directory over the cache entry in its own mount namespace,
//! since installed files record their path. It then drops its privileges for good, and the clients
//! inherit that. Root only moves the result out of the staging directory.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

use rustix::fs::Mode;
use rustix::mount::{MountFlags, MountPropagationFlags, mount, mount_bind, mount_change};
use rustix::process::{Gid, Uid, umask};
use rustix::thread::{
    UnshareFlags, set_no_new_privs, set_thread_gid, set_thread_groups, set_thread_uid,
};

use super::entry::Entry;
use crate::Error;
use crate::workspace::{Control, Workspace};

/// Runs `install`, which creates the entry's content, as this user and group. It can read the
/// cache entries in `tools`.
pub(super) fn install_as(
    user: (u32, u32),
    entry: &Entry,
    staging: &Path,
    tools: &[PathBuf],
    control: Control<'_>,
    install: impl FnOnce(&Workspace<'_>) -> Result<(), Error> + Send,
) -> Result<(), Error> {
    chown(staging, Some(user.0), Some(user.1))?;
    let Control {
        timeout,
        cancelled,
        progress,
    } = control;
    let (sender, lines) = mpsc::sync_channel(1);
    let unprivileged = move || {
        mount_over(&entry.directory, staging, tools)?;
        drop_privileges(user)?;
        fs::create_dir(staging)?;
        let control = Control {
            timeout,
            cancelled,
            progress: &|line| drop(sender.send(line)),
        };
        install(&Workspace::new(staging.to_owned(), control, Some(&entry.lock)).with_own_home())
    };
    let ended = std::thread::scope(|scope| {
        let thread = scope.spawn(unprivileged);
        lines.iter().for_each(progress);
        thread.join()
    });
    ended.map_err(|_| io::Error::other("the installation panicked"))??;
    let content = entry.content();
    fs::rename(
        staging.join(content.file_name().unwrap_or_default()),
        &content,
    )?;
    match content.symlink_metadata()?.is_dir() {
        true => Ok(()),
        false => Err(Error::Invalid(
            "the client did not create a directory".to_owned(),
        )),
    }
}

/// Also replaces the topmost private parent, through which the user could not reach the entry.
fn mount_over(entry: &Path, staging: &Path, tools: &[PathBuf]) -> io::Result<()> {
    #[expect(
        deprecated,
        reason = "the successor is unsafe only for the descriptor table"
    )]
    rustix::thread::unshare(UnshareFlags::FS | UnshareFlags::NEWNS)?;
    mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )?;
    umask(Mode::WGRP | Mode::WOTH);
    let mut mounts = vec![(File::open(staging)?, entry)];
    let is_private = |it: &&Path| it.metadata().is_ok_and(|it| it.mode() & 0o001 == 0);
    if let Some(private) = entry.ancestors().filter(is_private).last() {
        for tool in tools {
            mounts.push((File::open(tool)?, tool));
        }
        mount("tmpfs", private, "tmpfs", MountFlags::NOSUID, c"mode=755")?;
    }
    for (source, target) in mounts {
        fs::create_dir_all(target)?;
        mount_bind(format!("/proc/self/fd/{}", source.as_raw_fd()), target)?;
    }
    Ok(())
}

fn drop_privileges((uid, gid): (u32, u32)) -> io::Result<()> {
    set_no_new_privs(true)?;
    set_thread_groups(&[])?;
    set_thread_gid(Gid::from_raw(gid))?;
    Ok(set_thread_uid(Uid::from_raw(uid))?)
}
