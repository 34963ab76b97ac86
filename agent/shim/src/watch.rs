//! Watching a running program: its output, the agent's commands, the fence, SIGTERM and its exit.

use std::fs::File;
use std::io::{PipeReader, PipeWriter, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitOptions, kill_process_group, pidfd_open, waitpid,
};

use crate::container::Container;
use crate::control::{Command, listen};
use crate::fence::Fence;
use crate::log_rotation::{RotatedFile, Stream};
use crate::node_shutdown::{Termination, stop_settings};
use crate::oom::OomWatch;
use crate::proc;
use crate::reaper::{kill_all, kill_orphans, reap_orphans, survivor};
use crate::record::{ExitedRecord, LOGS};
use crate::spec::Spec;

/// How often exited orphans are reaped.
const REAP_INTERVAL: Duration = Duration::from_secs(5);
/// Chunks of 64 KiB copied per stream before other events are handled.
const CHUNKS_PER_POLL: usize = 4;
/// Chunks copied after the exit, when no writer remains.
const FINAL_CHUNKS: usize = 1024;

/// The state that the init steps and the main program of a task share.
pub(crate) struct Watcher<'a> {
    spec: &'a Spec,
    control: File,
    stdout: Stream<PipeReader>,
    stderr: Stream<PipeReader>,
    oom: OomWatch<'a>,
    pub(crate) fence: Option<Fence>,
    pub(crate) termination: &'a Termination,
}

impl<'a> Watcher<'a> {
    /// Opens the control pipe.
    pub(crate) fn new(spec: &'a Spec, termination: &'a Termination) -> std::io::Result<Self> {
        let stream = |name: &str| {
            let path = Path::new(LOGS).join(format!("{name}.log"));
            Stream::new(None, RotatedFile::new(path, spec.logs))
        };
        Ok(Self {
            spec,
            control: listen()?,
            stdout: stream("stdout"),
            stderr: stream("stderr"),
            oom: OomWatch::new(&spec.groups),
            fence: None,
            termination,
        })
    }

    /// Creates the standard output and error of the next program.
    pub(crate) fn pipes(&mut self) -> std::io::Result<[PipeWriter; 2]> {
        let attach = |stream: &mut Stream<PipeReader>| {
            let (reader, writer) = std::io::pipe()?;
            fcntl_setfl(&reader, OFlags::NONBLOCK)?;
            stream.source = Some(reader);
            std::io::Result::Ok(writer)
        };
        Ok([attach(&mut self.stdout)?, attach(&mut self.stderr)?])
    }

    /// Copies output and handles commands until the program exits, then kills the remaining
    /// processes. After a stop signal, its whole process group has the grace period: a wrapper
    /// script often exits first.
    pub(crate) fn watch(
        &mut self,
        program: Pid,
        container: Option<&Container>,
    ) -> std::io::Result<ExitedRecord> {
        let Self {
            spec,
            control,
            stdout,
            stderr,
            oom,
            fence,
            termination,
        } = self;
        let pid = program.as_raw_pid().unsigned_abs();
        let mut pidfd = pidfd_open(program, PidfdFlags::empty())?;
        let mut by_agent = false;
        let (mut signalled_at, mut has_exited) = (None, false);
        let (stop_signal, grace) = stop_settings(&spec.supervision);
        let (mut is_terminating, mut timeout) = (false, REAP_INTERVAL);
        loop {
            let others = [
                Some(control.as_fd()),
                fence.as_ref().map(|fence| fence.timer.as_fd()),
                // It stays readable.
                (!is_terminating).then(|| termination.as_fd()),
                stdout.source.as_ref().map(AsFd::as_fd),
                stderr.source.as_ref().map(AsFd::as_fd),
            ];
            let has_ended = wait_for_event(&pidfd, others.into_iter().flatten(), timeout)?;
            // Before the exit is handled: the same shutdown may have ended a wrapper script.
            if !is_terminating && termination.is_requested() {
                is_terminating = true;
                if !by_agent {
                    signalled_at = Some(Instant::now());
                    send_stop_signal(program, container, stop_signal);
                }
            }
            stdout.pump(CHUNKS_PER_POLL);
            stderr.pump(CHUNKS_PER_POLL);
            has_exited |= has_ended;
            if has_exited {
                let is_in_grace = signalled_at.is_some_and(|at: Instant| at.elapsed() < grace);
                let next = is_in_grace.then(|| survivor(pid)).flatten();
                match next.and_then(|next| pidfd_open(next, PidfdFlags::empty()).ok()) {
                    Some(next) => pidfd = next,
                    None => break,
                }
            }
            let mut commands = read_commands(control);
            if let Some(fence) = fence {
                if !commands.is_empty() {
                    fence.record_stop_request();
                }
                commands.extend(fence.due());
            }
            if is_terminating {
                let left = signalled_at.and_then(|at| grace.checked_sub(at.elapsed()));
                timeout = left.map_or(REAP_INTERVAL, |left| left.min(REAP_INTERVAL));
                commands.extend(left.is_none().then_some(Command::Kill));
            }
            for command in commands {
                by_agent = true;
                match command {
                    // It already has its stop signal.
                    Command::Signal(_) if is_terminating => {}
                    Command::Signal(number) => {
                        signalled_at.get_or_insert_with(Instant::now);
                        send_stop_signal(program, container, number);
                    }
                    Command::Kill => {
                        signalled_at = None;
                        kill_all(Some(program), &spec.groups);
                    }
                }
            }
            reap_orphans(pid);
            oom.poll();
        }
        // The program is not reaped yet, so its PID and process group ID cannot have been reused.
        let times = proc::stat(pid);
        let _ = kill_process_group(program, Signal::KILL);
        let was_oom_killed = oom.has_recent_kill();
        let (_, status) =
            waitpid(Some(program), WaitOptions::empty())?.ok_or(rustix::io::Errno::CHILD)?;
        let orphans = kill_orphans(&spec.groups);
        stdout.pump(FINAL_CHUNKS);
        stderr.pump(FINAL_CHUNKS);
        Ok(ExitedRecord {
            code: status.exit_status(),
            signal: status.terminating_signal(),
            oom: was_oom_killed && status.exit_status() != Some(0),
            by_agent,
            is_fenced: fence.as_ref().is_some_and(Fence::is_triggered),
            orphans,
            user_ms: times.map_or(0, |times| {
                times.user_ticks.saturating_mul(proc::MS_PER_TICK)
            }),
            system_ms: times.map_or(0, |times| {
                times.system_ticks.saturating_mul(proc::MS_PER_TICK)
            }),
            max_memory_bytes: spec.groups.max_memory(),
            ..ExitedRecord::default()
        })
    }
}

fn send_stop_signal(program: Pid, container: Option<&Container>, number: i32) {
    if let Some(container) = container {
        container.stop(program, number);
    } else if let Some(signal) = Signal::from_named_raw(number) {
        let _ = kill_process_group(program, signal);
    }
}

/// Waits until a descriptor is readable; returns whether the process of `pidfd` has ended.
fn wait_for_event<'a>(
    pidfd: &'a OwnedFd,
    others: impl Iterator<Item = BorrowedFd<'a>>,
    timeout: Duration,
) -> std::io::Result<bool> {
    let mut fds = vec![PollFd::new(pidfd, PollFlags::IN)];
    fds.extend(others.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
    let timeout = Timespec::try_from(timeout).map_err(std::io::Error::other)?;
    match poll(&mut fds, Some(&timeout)) {
        Ok(_) => {}
        Err(rustix::io::Errno::INTR) => return Ok(false),
        Err(error) => return Err(error.into()),
    }
    Ok(fds
        .first()
        .is_some_and(|fd| fd.revents().contains(PollFlags::IN)))
}

fn read_commands(control: &mut File) -> Vec<Command> {
    let mut buffer = [0u8; 4096];
    match control.read(&mut buffer) {
        Ok(count) => Command::parse_lines(&String::from_utf8_lossy(
            buffer.get(..count).unwrap_or_default(),
        )),
        Err(_) => Vec::new(),
    }
}
