//! Finds and kills all processes of a task, even if its shim is stuck or its records are
//! unreadable.
//!
//! *Flow*: processes are found through the task's cgroups, whose names derive from its ID; through
//! marker variables in their environment; and through the session that the shim leads. The program
//! is killed first, so that the shim can still record the exit. A shim that fails to do so is
//! killed last.
//!
//! *Guarantees*: PID reuse is safe: a process is pinned with a pidfd, and its start time compared,
//! before it is killed. A process that cannot be killed (it is blocked on a disk) is never reported
//! as gone.
//!
//! *Caveats*: without cgroups, a process that has both left the session and cleared its environment
//! is not found.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use kelson_model::id::TaskId;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::isolation::{Isolation, TaskCgroups};
use crate::layout::Layout;
use crate::record::{ProcessIdentity, RUNNING, RunningRecord, SPEC, SpecRecord, WORK, read_record};
use kelson_shim::proc;
use kelson_shim::{Command, send_command};

/// How long a shim may take to record an exit before it counts as stuck.
const SHIM_TIMEOUT: Duration = Duration::from_secs(3);
/// How long processes may take to die in one attempt.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval while waiting for processes to exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Everything that identifies the processes of one task.
#[derive(Debug, Clone)]
pub(crate) struct TaskProcesses {
    task: TaskId,
    directory: PathBuf,
    groups: TaskCgroups,
    /// Its shim, which is a session leader, if the records are readable.
    shim: Option<ProcessIdentity>,
    /// Its program. A container's has neither the shim's session nor the marker variables.
    program: Option<ProcessIdentity>,
}

impl TaskProcesses {
    /// Collects what identifies the task's processes. Uses its records if they are readable, but
    /// requires none.
    pub(crate) fn for_task(layout: &Layout, isolation: &Isolation, task: TaskId) -> Self {
        let directory = layout.task(task);
        let mut groups = isolation.task_cgroups(task);
        if let Ok(Some(spec)) = read_record::<SpecRecord>(&directory, SPEC) {
            for group in spec.launch.groups.groups {
                if !groups.groups.iter().any(|known| known.path == group.path) {
                    groups.groups.push(group);
                }
            }
        }
        let running = read_record::<RunningRecord>(&directory, RUNNING);
        let running = running
            .ok()
            .flatten()
            .filter(|record| record.boot_id == proc::boot_id());
        let program = running.as_ref().map(|record| record.task);
        let shim = running
            .map(|record| record.shim)
            // If the shim's PID was reused, the session ID may belong to another process too.
            .filter(|shim| proc::identify(shim.pid).is_none_or(|now| now == *shim));
        Self {
            task,
            directory,
            groups,
            shim,
            program,
        }
    }

    /// Kills everything, through the shim if it responds and directly otherwise. Returns whether
    /// all processes are gone. May block for seconds.
    pub(crate) fn kill_all(&self) -> bool {
        let shims = self.shims();
        let is_sent = send_command(&self.directory, Command::Kill).is_ok();
        let may_answer = shims.iter().any(|shim| !proc::is_stopped(*shim));
        if is_sent && may_answer && wait_for_exit(&shims, SHIM_TIMEOUT) {
            // The shim recorded the exit and killed the orphans. Anything outside the cgroups could
            // be found only by scanning all processes.
            return if self.has_groups() {
                self.kill_cgroups()
            } else {
                self.kill_program()
            };
        }
        if !self.kill_program() {
            return false;
        }
        // The program is gone, so a working shim only has to write its record.
        for shim in &shims {
            signal_exactly(*shim, Signal::CONT);
        }
        if !wait_for_exit(&shims, SHIM_TIMEOUT) {
            tracing::warn!(task = %self.task, "the task's shim does not respond; killing it");
            for shim in &shims {
                signal_exactly(*shim, Signal::KILL);
            }
        }
        // The shim may have died during a start, leaving its gate in its session.
        wait_for_exit(&shims, KILL_TIMEOUT) && self.kill_program()
    }

    /// Kills all of the task's processes except its shim, and returns whether they are gone.
    pub(crate) fn kill_program(&self) -> bool {
        let begin = Instant::now();
        loop {
            self.kill_cgroups();
            let processes = self.find_processes();
            if processes.is_empty() && self.groups.is_empty() {
                return true;
            }
            for process in processes {
                signal_exactly(process, Signal::KILL);
            }
            if begin.elapsed() > KILL_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Kills the processes in its cgroups, and returns whether these are empty.
    pub(crate) fn kill_cgroups(&self) -> bool {
        self.groups.kill().1
    }

    fn has_groups(&self) -> bool {
        !self.groups.groups.is_empty()
    }

    /// Removes those of its cgroups that are empty.
    pub(crate) fn remove_groups(&self) {
        self.groups.remove();
    }

    /// The shim that supervises its directory, if any.
    pub(crate) fn shims(&self) -> Vec<ProcessIdentity> {
        if let Some(shim) = self.shim {
            return Some(shim)
                .into_iter()
                .filter(|shim| proc::is_alive(*shim))
                .collect();
        }
        let all = shims().into_iter();
        all.filter(|(_, directory)| *directory == self.directory)
            .map(|(shim, _)| shim)
            .collect()
    }

    /// Finds the processes in the shim's session and those started with this task's marker
    /// variables.
    fn find_processes(&self) -> Vec<ProcessIdentity> {
        let id = format!("KELSON_TASK_ID={}", self.task);
        let work = self.directory.join(WORK);
        let homes = ["TMPDIR", "HOME"].map(|name| format!("{name}={}", work.display()));
        let mut out = Vec::from_iter(self.program.filter(|it| proc::is_alive(*it)));
        // A container that has no cgroup and is not on record yet is known by a file mounted in it.
        let inode = |path: PathBuf| std::fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
        let mounted = inode(self.directory.join("hostname")).filter(|_| !self.has_groups());
        let is_inside = |pid| {
            mounted.is_some() && mounted == inode(format!("/proc/{pid}/root/etc/hostname").into())
        };
        for pid in proc::pids() {
            let Some(stat) = proc::stat(pid).filter(|stat| !stat.is_zombie()) else {
                continue;
            };
            let session = self.shim.map(|shim| shim.pid);
            let is_shim = session == Some(pid);
            let is_in_session = session == Some(stat.session);
            if !is_shim
                && (is_in_session || is_inside(pid) || proc::environment_contains(pid, &id, &homes))
            {
                out.push(ProcessIdentity {
                    pid,
                    start_ticks: stat.start_ticks,
                });
            }
        }
        out
    }
}

/// All live shims on this node, each with the directory from its command line: `… shim DIRECTORY`.
pub(crate) fn shims() -> Vec<(ProcessIdentity, PathBuf)> {
    let shim = |pid: u32| {
        let arguments = proc::command_line(pid);
        let mode = arguments.iter().position(|word| word == "shim")?;
        let directory = PathBuf::from(arguments.get(mode + 1)?);
        let stat = proc::stat(pid).filter(|stat| !stat.is_zombie())?;
        let name = ProcessIdentity {
            pid,
            start_ticks: stat.start_ticks,
        };
        Some((name, directory))
    };
    proc::pids().into_iter().filter_map(shim).collect()
}

/// Signals a process, unless its PID has been reused.
pub(crate) fn signal_exactly(process: ProcessIdentity, signal: Signal) {
    let Some(pid) = i32::try_from(process.pid).ok().and_then(Pid::from_raw) else {
        return;
    };
    // Open the pidfd first, so that the start time check applies to the pinned process.
    if let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty())
        && proc::identify(process.pid) == Some(process)
    {
        let _ = pidfd_send_signal(&pidfd, signal);
    }
}

/// Waits for the processes to exit, and returns whether they did in time.
fn wait_for_exit(processes: &[ProcessIdentity], timeout: Duration) -> bool {
    let begin = Instant::now();
    let mut left: BTreeSet<ProcessIdentity> = processes.iter().copied().collect();
    loop {
        left.retain(|process| proc::is_alive(*process));
        if left.is_empty() {
            return true;
        }
        if begin.elapsed() > timeout {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::process::{Child, Stdio};

    use super::*;

    fn sleeper(work: &std::path::Path) -> Child {
        std::process::Command::new("sleep")
            .arg("1000")
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .env("KELSON_TASK_ID", "tsk_1")
            .env("HOME", work)
            .spawn()
            .unwrap()
    }

    #[test]
    fn an_unresponsive_shim_is_killed_after_its_program_and_other_processes_are_spared() {
        let directory = tempfile::tempdir().unwrap();
        let layout = Layout::new(directory.path().to_owned());
        let work = layout.work(TaskId(1));
        std::fs::create_dir_all(&work).unwrap();
        let mut program = sleeper(&work);
        // Another agent's task with the same ID.
        let mut other_process = sleeper(directory.path());
        let mut shim = std::process::Command::new("sh")
            .args(["-c", "read forever", "shim"])
            .arg(layout.task(TaskId(1)))
            .stdin(Stdio::piped())
            .spawn()
            .unwrap();
        let carriers = TaskProcesses::for_task(&layout, &Isolation::none(), TaskId(1));
        // A process's command line and environment appear shortly after it is spawned.
        let begin = Instant::now();
        while carriers.shims().is_empty() || carriers.find_processes().is_empty() {
            assert!(begin.elapsed() < Duration::from_secs(60));
            std::thread::yield_now();
        }
        let held = carriers.shims();
        assert_eq!(held.first().map(|shim| shim.pid), Some(shim.id()));
        assert!(carriers.kill_all());
        for ended in [&mut program, &mut shim] {
            assert!(!ended.wait().unwrap().success());
        }
        assert!(carriers.shims().is_empty());
        assert!(other_process.try_wait().unwrap().is_none());
        other_process.kill().unwrap();
        other_process.wait().unwrap();
    }

    #[test]
    fn a_reused_pid_is_not_signalled() {
        let directory = tempfile::tempdir().unwrap();
        let mut child = sleeper(directory.path());
        let name = proc::identify(child.id()).unwrap();
        let earlier = ProcessIdentity {
            start_ticks: name.start_ticks - 1,
            ..name
        };
        signal_exactly(earlier, Signal::KILL);
        assert!(proc::is_alive(name) && !proc::is_alive(earlier));
        signal_exactly(name, Signal::KILL);
        assert!(!child.wait().unwrap().success());
    }
}
