//! Kills and reaps a task's leftover processes.

use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitOptions, kill_process, kill_process_group, waitpid};

use crate::cgroup::TaskCgroups;
use crate::proc::{children_of, children_of_self, stat};

/// How long to wait for killed processes. One that cannot be killed (it is blocked on a disk) is
/// then abandoned.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);

/// Kills the program's group and its cgroups; the program itself is reaped by the caller.
pub(super) fn kill_all(program: Option<Pid>, groups: &TaskCgroups) {
    if let Some(program) = program {
        let _ = kill_process_group(program, Signal::KILL);
    }
    if !groups.groups.is_empty() {
        groups.kill();
    }
}

/// Reaps exited processes that were reparented to the shim, but never the program.
pub(super) fn reap_orphans(program: u32) {
    for child in children_of_self()
        .into_iter()
        .filter(|child| *child != program)
    {
        if let Some(child) = pid(child) {
            let _ = waitpid(Some(child), WaitOptions::NOHANG);
        }
    }
}

/// Finds a live member of the program's process group after the program has exited. Its children
/// are the shim's by then, or in a sandbox those of its PID 1, which is the shim's child.
pub(super) fn survivor(program: u32) -> Option<Pid> {
    let orphans = || -> Vec<u32> {
        let own = children_of_self().into_iter();
        own.flat_map(|it| std::iter::once(it).chain(children_of(it)))
            .collect()
    };
    let mut children = orphans();
    loop {
        let is_member =
            |child: &u32| stat(*child).is_some_and(|it| it.group == program && !it.is_zombie());
        if let Some(child) = children.iter().copied().find(is_member) {
            return pid(child);
        }
        // A child that exited during the scan may have left children of its own.
        if std::mem::replace(&mut children, orphans()) == children {
            return None;
        }
    }
}

/// Kills and reaps all processes that remain after the program's exit, and returns their number.
pub(super) fn kill_orphans(groups: &TaskCgroups) -> u32 {
    let begin = Instant::now();
    let mut orphans = std::collections::BTreeSet::new();
    if !groups.groups.is_empty() {
        // This kills indirect descendants, which are reparented to the shim as their parents die.
        groups.kill();
    }
    loop {
        let children = children_of_self();
        if children.is_empty() || begin.elapsed() > KILL_TIMEOUT {
            return u32::try_from(orphans.len()).unwrap_or(u32::MAX);
        }
        for child in children {
            orphans.insert(child);
            if let Some(child) = pid(child) {
                let _ = kill_process(child, Signal::KILL);
                let _ = waitpid(Some(child), WaitOptions::NOHANG);
            }
        }
        std::thread::sleep(Duration::from_millis(1));
    }
}

pub(super) fn pid(number: u32) -> Option<Pid> {
    i32::try_from(number).ok().and_then(Pid::from_raw)
}
