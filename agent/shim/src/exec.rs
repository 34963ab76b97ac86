//! Runs a command inside a running task, for a check, a hook or `kelson exec`.

use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, getpid, ioctl_tiocsctty, kill_process,
    kill_process_group, pidfd_open, set_child_subreaper, setsid, waitpid,
};
use serde::{Deserialize, Serialize};

use crate::cgroup::TaskCgroups;
use crate::channel::receive_descriptors;
use crate::container::Container;
use crate::container_init::{INIT, written_path};
use crate::gate::{find_program, raise_oom_score};
use crate::inheritance::{set_descriptors_cloexec, stop_ignoring};
use crate::reaper::kill_orphans;
use crate::sandbox::set_rlimits;
use crate::secrets::SecretBundle;
use crate::spec::{Environment, Program, Spec};

/// Maximum size of an order. The environment may be large.
const MAX_ORDER_BYTES: u64 = 16 << 20;

/// How long the init of a cancelled check may take to reap its processes.
const REAP_TIMEOUT: Timespec = Timespec {
    tv_sec: 5,
    tv_nsec: 0,
};

/// Why a command runs, which decides what happens to the processes that it leaves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExecPurpose {
    /// They are killed.
    #[default]
    Interactive,
    /// They are also reaped, which the PID 1 of a container may never do.
    Check,
    /// In a container, they keep running if it exits by itself.
    Hook,
}

/// What to run, one line of JSON on the standard input.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecOrder {
    /// The cgroups of the task.
    pub groups: TaskCgroups,
    /// The command.
    pub program: String,
    /// Its arguments.
    pub arguments: Vec<String>,
    /// Its variables, without secrets.
    pub environment: Environment,
    /// The working directory of a process.
    pub directory: PathBuf,
    /// The task's directory, if some of its variables are secrets.
    pub secrets_of: Option<PathBuf>,
    /// The directory of the task; released agents omit it.
    pub task: Option<PathBuf>,
    /// The init step that is running.
    pub step: Option<usize>,
    /// The container to enter.
    pub container: Option<Container>,
    /// The binary that the command `kelson` falls back to.
    pub kelson: Option<PathBuf>,
    /// Whether three descriptors are queued on the channel. Otherwise it gets `/dev/null`.
    pub has_stdio: bool,
    /// Whether they are a terminal.
    pub is_terminal: bool,
    /// Why it runs.
    pub purpose: ExecPurpose,
}

/// The command's result, one line of JSON on the standard output.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecOutcome {
    /// The exit status, if it exited.
    pub code: Option<i32>,
    /// The signal that killed it.
    pub signal: Option<i32>,
    /// Why the program could not be started.
    pub not_started: Option<String>,
}

/// Runs the mode `check`: reads an order, enters the task's cgroups, runs the program, kills its
/// leftover processes and reports its exit.
///
/// EOF on the standard input cancels the command and kills it. Must be called before any thread is
/// started: this process moves itself into cgroups, and Linux tracks membership per thread.
pub(crate) fn run_check() -> ExitCode {
    // Fails only if this process is already a session leader.
    let _ = setsid();
    let _ = set_child_subreaper(Some(getpid()));
    set_descriptors_cloexec();
    stop_ignoring(|_| true);
    let outcome = match execute() {
        Ok(Some(status)) => ExecOutcome {
            code: status.exit_status(),
            signal: status.terminating_signal(),
            not_started: None,
        },
        // The caller has cancelled.
        Ok(None) => return ExitCode::FAILURE,
        Err(reason) => ExecOutcome {
            not_started: Some(reason),
            ..ExecOutcome::default()
        },
    };
    let Ok(line) = serde_json::to_string(&outcome) else {
        return ExitCode::FAILURE;
    };
    let mut out = std::io::stdout();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
    ExitCode::SUCCESS
}

/// Returns the program's exit status, or `None` if the caller cancelled.
fn execute() -> Result<Option<WaitStatus>, String> {
    let mut line = Vec::new();
    let mut input = BufReader::new(std::io::stdin().take(MAX_ORDER_BYTES));
    let read = input.read_until(b'\n', &mut line);
    read.map_err(|error| format!("cannot read the command to run: {error}"))?;
    let mut order: ExecOrder = serde_json::from_slice(&line)
        .map_err(|error| format!("cannot read the command to run: {error}"))?;
    if let Some(task) = &order.secrets_of {
        let secrets = SecretBundle::read(task)?.for_step(order.step);
        order.arguments.iter_mut().for_each(|it| secrets.reveal(it));
        order.environment.extend(secrets.environment);
    }
    let has_init = order.purpose == ExecPurpose::Check
        && order
            .container
            .as_ref()
            .is_some_and(|it| written_path(&it.bundle).exists());
    if has_init {
        let program = std::mem::replace(&mut order.program, INIT.to_owned());
        order.arguments.splice(..0, ["check".to_owned(), program]);
    }
    let stdio = stdio(order.has_stdio)
        .map_err(|error| format!("cannot set up its standard streams: {error}"))?;
    let of_process = order.task.as_deref().filter(|_| order.container.is_none());
    let spec = of_process.map(Spec::read).transpose()?.unwrap_or_default();
    if let Some(task) = of_process.filter(|_| spec.has_process_namespaces()) {
        crate::resolver::join(task, &spec)
            .map_err(|error| format!("cannot enter the task's namespaces: {error}"))?;
    }
    let running = spec.program(order.step);
    let child = match (&order.container, &order.task) {
        (Some(container), Some(task)) => container.exec(task, &order, stdio)?,
        _ => start_process(&order, running, stdio)?,
    };
    let has_exited = wait(child)?;
    if has_init
        && !has_exited
        && let Ok(init) = pidfd_open(child, PidfdFlags::empty())
    {
        let _ = kill_process(child, Signal::TERM);
        let _ = poll(
            &mut [PollFd::new(&init, PollFlags::IN)],
            Some(&REAP_TIMEOUT),
        );
    }
    if !has_exited || order.purpose != ExecPurpose::Hook || order.container.is_none() {
        // It is not reaped yet, so its PID and process group ID cannot have been reused.
        let _ = kill_process_group(child, Signal::KILL);
    }
    let status = waitpid(Some(child), WaitOptions::empty()).map_err(|error| error.to_string())?;
    // Processes that left the group are reparented to this one, unless a sandbox's PID 1 inherits
    // them.
    if !running.sandbox.as_ref().is_some_and(|it| it.is_isolated) {
        kill_orphans(&TaskCgroups::default());
    }
    Ok(status.filter(|_| has_exited).map(|(_, status)| status))
}

fn stdio(is_given: bool) -> std::io::Result<[OwnedFd; 3]> {
    if is_given {
        let received = receive_descriptors(std::io::stdout())?.try_into();
        return received.map_err(|_| std::io::Error::other("expected three descriptors"));
    }
    let null = OwnedFd::from(File::options().read(true).write(true).open("/dev/null")?);
    Ok([null.try_clone()?, null.try_clone()?, null])
}

fn start_process(order: &ExecOrder, running: &Program, stdio: [OwnedFd; 3]) -> Result<Pid, String> {
    order.groups.enter()?;
    raise_oom_score(None);
    if let Some(sandbox) = &running.sandbox {
        sandbox
            .join(&stdio)
            .map_err(|error| format!("cannot enter the task's sandbox: {error}"))?;
    }
    set_rlimits(&running.rlimits)?;
    let cannot_enter = |error| {
        format!(
            "cannot enter the workdir '{}': {error}",
            order.directory.display()
        )
    };
    std::env::set_current_dir(&order.directory).map_err(cannot_enter)?;
    let kelson = order.kelson.as_deref();
    let program = find_program(&order.program, &order.environment, "the task's", kelson)?;
    let mut command = Command::new(&program);
    command.arg0(&order.program).args(&order.arguments);
    command.env_clear().envs(&order.environment);
    attach(&mut command, stdio, order.is_terminal);
    let child = command
        .spawn()
        .map_err(|error| format!("'{}' could not be started: {}", order.program, error.kind()))?;
    Ok(Pid::from_child(&child))
}

/// Gives a command its streams and a process group, or a session with a controlling terminal.
pub(crate) fn attach(
    command: &mut Command,
    [stdin, stdout, stderr]: [OwnedFd; 3],
    is_terminal: bool,
) {
    command.stdin(stdin).stdout(stdout).stderr(stderr);
    if !is_terminal {
        command.process_group(0);
        return;
    }
    let take_terminal = || {
        setsid()?;
        Ok(ioctl_tiocsctty(rustix::stdio::stdin())?)
    };
    #[expect(
        unsafe_code,
        reason = "the hook makes two system calls and does not allocate"
    )]
    let _ = unsafe { command.pre_exec(take_terminal) };
}

/// Waits until the program exits or the caller cancels. Returns whether it exited.
fn wait(child: Pid) -> Result<bool, String> {
    let pidfd = pidfd_open(child, PidfdFlags::empty());
    let pidfd = pidfd.map_err(|error| format!("the program's pidfd: {error}"))?;
    let stdin = std::io::stdin();
    loop {
        let mut fds = [
            PollFd::new(&pidfd, PollFlags::IN),
            PollFd::from_borrowed_fd(stdin.as_fd(), PollFlags::IN),
        ];
        match poll(&mut fds, None) {
            Ok(_) => {}
            Err(rustix::io::Errno::INTR) => continue,
            Err(error) => return Err(error.to_string()),
        }
        let [program, listener] = &fds;
        if !program.revents().is_empty() {
            return Ok(true);
        }
        if !listener.revents().is_empty() {
            return Ok(false);
        }
    }
}
