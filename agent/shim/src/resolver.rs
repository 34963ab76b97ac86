//! Gives a process its own resolver configuration, for `run.dns: cluster`.
//!
//! The shim mounts it in its own mount namespace, which init steps and the main program inherit,
//! and which checks and `kelson exec` join. Under a rootless agent, the same holds for a user
//! namespace and a network namespace. The copy of a restore test has those without a resolver.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::path::Path;

use rustix::fs::{CWD, Stat, fstat, lstat};
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use rustix::thread::{CapabilitySet, CapabilitySets, move_into_link_name_space, set_capabilities};

use crate::cgroup::BindMount;
use crate::namespaces::{self, Handle};
use crate::proc;
use crate::record::{RUNNING, RunningRecord, read_record};
use crate::spec::Spec;

/// Moves the shim into the task's namespaces, and returns their handles.
pub(crate) fn hold(spec: &Spec) -> io::Result<Vec<OwnedFd>> {
    let held = namespaces::hold(&spec.namespaces)?;
    attach(clone_sources(spec)?)?;
    if let Some(network) = open_network(Path::new("."), spec)? {
        move_into_link_name_space(network.as_fd(), None)?;
    }
    if spec.namespaces.contains(&Handle::User) {
        // The task reads secrets through the shim's descriptors, which needs equal capabilities.
        let none = CapabilitySet::empty();
        set_capabilities(
            None,
            CapabilitySets {
                effective: none,
                permitted: none,
                inheritable: none,
            },
        )?;
    }
    Ok(held)
}

/// Moves this process into the namespaces of a task's shim.
pub(crate) fn join(task: &Path, spec: &Spec) -> io::Result<()> {
    let network = open_network(task, spec)?;
    namespaces::enter(task, Handle::Mount)?;
    Ok(network.map_or(Ok(()), |it| move_into_link_name_space(it.as_fd(), None))?)
}

/// Returns whether a running task has lost a mount. Linux detaches it in every namespace when the
/// host replaces the file below, as DHCP clients do with `/etc/resolv.conf`.
pub fn is_detached(task: &Path, mounts: &[BindMount]) -> bool {
    let Ok(running) = running(task) else {
        return false;
    };
    mounts.iter().any(|mount| {
        let seen = format!("/proc/{}/root{}", running.shim.pid, mount.at.display());
        lstat(&mount.directory).is_ok_and(|source| differs(&source, Path::new(&seen)))
    })
}

/// The mode `ns-resolver`: restores the mounts for the shim, and for a program that has a mount
/// namespace of its own.
pub(crate) fn restore(task: &Path) -> io::Result<()> {
    let (spec, program) = (
        Spec::read(task).map_err(io::Error::other)?,
        running(task)?.task,
    );
    let mounts = File::open(format!("/proc/{}/ns/mnt", program.pid))?;
    if !proc::is_alive(program) {
        return Err(io::Error::other("the program has exited"));
    }
    namespaces::enter(task, Handle::Mount)?;
    attach(clone_sources(&spec)?)?;
    let sources = clone_sources(&spec)?;
    move_into_link_name_space(mounts.as_fd(), None)?;
    attach(sources)
}

fn running(task: &Path) -> io::Result<RunningRecord> {
    let record = read_record::<RunningRecord>(task, RUNNING).map_err(io::Error::other)?;
    let record = record.filter(|it| proc::is_alive(it.shim));
    record.ok_or_else(|| io::Error::other("the task is not running"))
}

fn open_network(task: &Path, spec: &Spec) -> io::Result<Option<File>> {
    let is_private = spec.namespaces.contains(&Handle::Network);
    is_private
        .then(|| File::open(Handle::Network.path(task)))
        .transpose()
}

fn clone_sources(spec: &Spec) -> io::Result<Vec<(OwnedFd, &Path)>> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let mounts = spec.resolver.iter();
    mounts
        .map(|it| Ok((open_tree(CWD, &it.directory, flags)?, it.at.as_path())))
        .collect()
}

/// Covers a symbolic link itself, since systemd-resolved keeps replacing the file that it names.
fn attach(sources: Vec<(OwnedFd, &Path)>) -> io::Result<()> {
    for (source, at) in sources {
        if differs(&fstat(&source)?, at) {
            move_mount(
                &source,
                "",
                CWD,
                at,
                MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
            )?;
        }
    }
    Ok(())
}

/// Whether a path exists and is another file.
fn differs(source: &Stat, at: &Path) -> bool {
    lstat(at).is_ok_and(|it| (it.st_dev, it.st_ino) != (source.st_dev, source.st_ino))
}
