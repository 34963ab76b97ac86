//! The shim's main sequence, from taking the lock to writing the exit record.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};
use rustix::process::{getpid, set_child_subreaper, setsid};

use crate::channel::{await_published, send_line};
use crate::container::Container;
use crate::fence::Fence;
use crate::gate::{fork_gate, spawn_gate};
use crate::inheritance::{SIGCHLD, set_descriptors_cloexec, stop_ignoring};
use crate::node_shutdown::Termination;
use crate::reaper::kill_orphans;
use crate::record::{
    EXITED, ExitedRecord, LOCK, RECORD_VERSION, RUNNING, RecordError, RunningRecord, reserve_exit,
    sync_spec, write_exit, write_record,
};
use crate::spec::Spec;
use crate::watch::Watcher;
use crate::{namespaces, proc, resolver, sandbox, secrets};

/// Maximum length of a start failure's reason.
const MAX_REASON_CHARS: usize = 1000;

/// The shim could not do its work.
#[derive(Debug, thiserror::Error)]
enum ShimError {
    #[error("another shim already supervises this task")]
    AlreadySupervised,
    #[error("this task was already started")]
    AlreadyStarted,
    #[error("the task was interrupted because its shim received SIGTERM")]
    Terminated,
    #[error("{0}")]
    Spec(String),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("{what}: {source}")]
    Io {
        what: &'static str,
        #[source]
        source: std::io::Error,
    },
}

fn io(what: &'static str) -> impl FnOnce(std::io::Error) -> ShimError {
    move |source| ShimError::Io { what, source }
}

/// Fails after SIGTERM, from when nothing may be started and no exit recorded.
fn check_not_terminated(termination: &Termination) -> Result<(), ShimError> {
    match termination.is_requested() {
        true => Err(ShimError::Terminated),
        false => Ok(()),
    }
}

/// Runs the mode `shim`: supervises the task in this directory until it exits.
///
/// Reports its progress to the agent on its standard output (`channel.rs`). Must be called before
/// any thread is started: the program lives as long as the thread that started it.
pub(crate) fn run_shim(directory: &Path) -> ExitCode {
    match supervise(directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // A container does not die with its parent.
            kill_orphans(&crate::cgroup::TaskCgroups::default());
            // Standard error is a file in the task's directory.
            let _ = writeln!(std::io::stderr(), "shim: {error}");
            ExitCode::FAILURE
        }
    }
}

fn supervise(directory: &Path) -> Result<(), ShimError> {
    std::env::set_current_dir(directory).map_err(io("the task's directory"))?;
    // Fails only if this process is already a session leader.
    let _ = setsid();
    set_descriptors_cloexec();
    // With SIGCHLD ignored, children cannot be waited for.
    stop_ignoring(|number| number == SIGCHLD);
    let termination = Termination::intercept().map_err(io("intercepting SIGTERM"))?;
    let _ = set_child_subreaper(Some(getpid()));
    let here = Path::new(".");
    let _lock = take_lock()?;
    if Path::new(RUNNING).exists() || Path::new(EXITED).exists() {
        return Err(ShimError::AlreadyStarted);
    }
    let spec = Spec::read(here).map_err(ShimError::Spec)?;
    if spec.is_low_priority {
        crate::priority::lower().map_err(io("lowering its priority"))?;
    }
    let claimed = spec
        .ports
        .as_ref()
        .map(|it| it.claim(&spec.supervision.ports));
    // Held until this process exits, and never inherited.
    let _claims = match claimed.transpose() {
        Ok(claims) => claims,
        Err(taken) => {
            let mut record = unstarted(&taken.reason);
            record.taken_ports = taken.ports;
            return finish(record, &spec, &termination);
        }
    };
    if spec.awaits_publishing {
        send_line("claimed");
    }
    let is_container = spec.main.container.is_some();
    let _namespaces = is_container
        .then(|| namespaces::hold(&spec.namespaces))
        .transpose()
        .map_err(io("the container's namespaces"))?;
    let _resolver = spec
        .has_process_namespaces()
        .then(|| resolver::hold(&spec))
        .transpose()
        .map_err(io("the namespaces of the process"))?;
    let _secrets = match spec.has_secrets.then(|| secrets::hold(&spec)).transpose() {
        Ok(held) => held,
        Err(reason) => return finish(unstarted(&reason), &spec, &termination),
    };
    let mut watcher = Watcher::new(&spec, &termination).map_err(io("the control pipe"))?;
    for (index, step) in spec.init.iter().enumerate().filter(|it| !it.1.is_finished) {
        let mut exited = run_program(&spec, Some(index), &mut watcher)?;
        if exited.code != Some(0) || exited.by_agent || exited.is_fenced {
            exited.step = Some(step.name.clone());
            return finish(exited, &spec, &termination);
        }
    }
    finish(run_program(&spec, None, &mut watcher)?, &spec, &termination)
}

/// A process that exists, and does not run its program yet.
enum Created<'a> {
    Gate(UnixStream),
    Container(&'a Container),
}

/// Runs an init step, or the main program, to completion.
fn run_program(
    spec: &Spec,
    step: Option<usize>,
    watcher: &mut Watcher,
) -> Result<ExitedRecord, ShimError> {
    let here = Path::new(".");
    check_not_terminated(watcher.termination)?;
    let container = spec.program(step).container.as_ref();
    let output = watcher.pipes().map_err(io("the output pipes"))?;
    let (pid, created) = match container {
        None => {
            let (socket, theirs) = UnixStream::pair().map_err(io("a socket"))?;
            let pid = if spec.program(step).sandbox.is_some() {
                let gate = spawn_gate(step, theirs, output).map_err(io("the start gate"))?;
                sandbox::await_created(gate, &socket)
            } else {
                Ok(fork_gate(step, theirs, output).map_err(io("the start gate"))?)
            };
            match pid {
                Ok(pid) => (pid, Created::Gate(socket)),
                Err(reason) => return Ok(unstarted(&reason)),
            }
        }
        Some(container) => match spec
            .secrets(here, step)
            .and_then(|it| container.create(it, &spec.groups, output))
        {
            Ok(pid) => (pid, Created::Container(container)),
            Err(reason) => return Ok(unstarted(&reason)),
        },
    };
    let record = running_record(pid.as_raw_pid().unsigned_abs(), step);
    let is_first = step == spec.init.iter().position(|it| !it.is_finished);
    if is_first {
        // While the gate starts.
        sync_spec(here)?;
        reserve_exit(here)?;
    }
    write_record(here, RUNNING, &record)?;
    if is_first
        && spec.awaits_publishing
        && let Err(reason) = await_published()
    {
        return Ok(unstarted(&reason));
    }
    // Check the lease last, since the steps above may be slow.
    watcher.fence = match Fence::for_spec(spec) {
        Ok(fence) => fence,
        Err(reason) => {
            return Ok(ExitedRecord {
                is_fenced: true,
                ..unstarted(&reason)
            });
        }
    };
    check_not_terminated(watcher.termination)?;
    let started = match created {
        Created::Gate(socket) => open_gate(socket),
        Created::Container(container) => container.start(),
    };
    if let Err(reason) = started {
        return Ok(unstarted(&reason));
    }
    match step.and_then(|step| spec.init.get(step)) {
        Some(step) => send_line(&format!("init {}", step.name)),
        None => send_line(&format!(
            "running {} {}",
            record.task.pid, record.started_at_ms
        )),
    }
    watcher
        .watch(pid, container)
        .map_err(io("waiting for the program"))
}

fn take_lock() -> Result<File, ShimError> {
    let lock = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(LOCK)
        .map_err(io("the lock"))?;
    flock(&lock, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| ShimError::AlreadySupervised)?;
    Ok(lock)
}

/// Opens the gate; the error says why the program could not be started.
fn open_gate(mut socket: UnixStream) -> Result<(), String> {
    let is_alive = socket.write_all(b"1").is_ok();
    let mut reason = String::new();
    let _ = socket.take(4096).read_to_string(&mut reason);
    if !is_alive && reason.is_empty() {
        reason.push_str("its start gate exited unexpectedly");
    }
    if reason.is_empty() {
        Ok(())
    } else {
        Err(reason)
    }
}

fn running_record(pid: u32, step: Option<usize>) -> RunningRecord {
    let name = |pid: u32| {
        proc::identify(pid).unwrap_or(crate::record::ProcessIdentity {
            pid,
            start_ticks: 0,
        })
    };
    RunningRecord {
        version: RECORD_VERSION,
        boot_id: proc::boot_id(),
        shim: name(std::process::id()),
        task: name(pid),
        started_at_ms: now_ms(),
        step,
    }
}

fn unstarted(reason: &str) -> ExitedRecord {
    ExitedRecord {
        not_started: Some(reason.chars().take(MAX_REASON_CHARS).collect()),
        ..ExitedRecord::default()
    }
}

/// Records the task's exit.
fn finish(
    mut record: ExitedRecord,
    spec: &Spec,
    termination: &Termination,
) -> Result<(), ShimError> {
    (record.version, record.ended_at_ms) = (RECORD_VERSION, now_ms());
    if record.not_started.is_some() {
        kill_orphans(&spec.groups);
        sync_spec(Path::new("."))?;
    }
    // As late as possible: a signal to a whole unit may reach the program first.
    check_not_terminated(termination)?;
    write_exit(Path::new("."), &record)?;
    spec.groups.remove();
    Ok(())
}

fn now_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
