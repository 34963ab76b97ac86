//! Recovers the tasks of a previous run of the agent.
//!
//! *Flow*, per task directory: an `exited.json` is reported again. A live shim, verified by pidfd
//! and start time, is adopted with the task's checkpoint. If the shim is gone, the boot ID differs
//! or a record is unreadable, the remaining processes are killed and the task is reported as lost,
//! with the cause. A directory without `running.json` never ran, unless the lock shows that its
//! shim is starting. It is deleted, and the kernel's next list decides whether the task starts.
//! Cgroups without a directory are killed. A task with a `restart.json` may then restart in place.
//!
//! *Guarantees*: idempotent; nothing that may be alive is deleted or replaced; no program starts
//! twice. A shim rejects a directory that has a `running.json`, and a slow shim whose directory was
//! deleted before it took the lock cannot write one, so its gate never opens.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, Instant};

use kelson_agent_core::{AdoptedTask, BootTime, Input, RestartState, StopCheckpoint, TaskOrder};
use kelson_model::id::TaskId;
use kelson_model::task::ExitCause;
use kelson_model::time::WallTime;
use rustix::fs::{FlockOperation, IFlags, flock, ioctl_getflags, ioctl_setflags};

use crate::isolation::TaskCgroups;
use crate::launch::{AdoptedShim, Launcher, prepare_failure, read_exit};
use crate::record::{
    EXITED, LOCK, RUNNING, RecordError, RunningRecord, SPEC, Spec, SpecRecord, read_checkpoint,
    read_record, read_stop,
};
use crate::restart::read_state;
use kelson_shim::proc;

/// How long a shim that has just been started may take to write its record.
const SHIM_START_TIMEOUT: Duration = Duration::from_secs(10);

/// The state in which a task was found.
#[derive(Debug)]
pub(crate) enum RecoveredState {
    /// Its shim is alive.
    Running {
        shim: AdoptedShim,
        adopted: AdoptedTask,
        /// The init step that runs.
        step: Option<usize>,
    },
    /// It has exited; `stop` is the checkpointed stop request, if any.
    Exited {
        input: Input,
        stop: Option<StopCheckpoint>,
    },
    /// It has no shim. The reason is reported once all its processes are gone.
    Orphaned { reason: String, cause: ExitCause },
}

/// One task of an earlier run.
#[derive(Debug)]
pub(crate) struct RecoveredTask {
    pub(crate) task: TaskId,
    /// Absent if it is unreadable.
    pub(crate) order: Option<TaskOrder>,
    /// The shim's specification; absent if the order is.
    pub(crate) launch: Option<Spec>,
    pub(crate) groups: TaskCgroups,
    pub(crate) found: RecoveredState,
    pub(crate) restart: Option<RestartState>,
}

/// Returns the address that the newest task in a data directory was told to bind to.
pub fn address_of_tasks(data_dir: &std::path::Path) -> Option<String> {
    let tasks = fs::read_dir(crate::layout::Layout::new(data_dir.to_owned()).tasks()).ok()?;
    let addresses = tasks.flatten().filter_map(|entry| {
        let spec = read_record::<SpecRecord>(&entry.path(), SPEC).ok()??;
        Some((spec.order.task, spec.launch.ports?.address))
    });
    addresses.max().map(|(_, address)| address)
}

/// Inspects every task directory. Blocks.
pub(crate) fn recover(launcher: &Launcher) -> std::io::Result<Vec<RecoveredTask>> {
    let tasks = launcher.layout.tasks();
    fs::create_dir_all(&tasks)?;
    if let Err(error) = crate::restore_test::remove_leftovers(launcher) {
        tracing::warn!(%error, "cannot remove an interrupted restore test; the next one will retry");
    }
    // A hint that only ext4 takes: tasks in separate block groups allocate inodes faster.
    let handle = File::open(&tasks)?;
    let _ = ioctl_getflags(&handle).and_then(|it| ioctl_setflags(&handle, it | IFlags::TOPDIR));
    let boot_id = proc::boot_id();
    let (mut out, mut running) = (Vec::new(), Vec::new());
    for entry in fs::read_dir(&tasks)? {
        let entry = entry?;
        let Some(task) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse::<TaskId>().ok())
        else {
            continue;
        };
        let directory = entry.path();
        match read_record::<SpecRecord>(&directory, SPEC) {
            Ok(Some(spec)) if spec.order.task == task => {
                match inspect_restartable(&directory, &boot_id) {
                    Some((found, restart)) => {
                        if matches!(found, RecoveredState::Running { .. })
                            && let Err(error) = place_shim(launcher, &directory)
                        {
                            tracing::warn!(%task, %error, "cannot move the shim into the task unit; restart the task");
                        }
                        if matches!(found, RecoveredState::Running { .. }) {
                            running.push(spec.clone());
                        }
                        out.push(RecoveredTask {
                            task,
                            found,
                            restart,
                            order: Some(spec.order),
                            groups: spec.launch.groups.clone(),
                            launch: Some(spec.launch),
                        });
                    }
                    None => {
                        tracing::info!(%task, "deleting a task that was never started");
                        launcher.remove(task);
                    }
                }
            }
            // A power cut may tear one that no shim has synced yet.
            Ok(None) | Err(RecordError::Json { .. }) if is_unstarted(launcher, task) => {
                tracing::debug!(%task, "deleting a task whose preparation did not finish");
                launcher.remove(task);
            }
            Ok(Some(_)) => {
                let reason = "its specification is another task's".to_owned();
                out.push(unreadable(launcher, task, reason));
            }
            Ok(None) => {
                let reason = "its specification is gone".to_owned();
                out.push(unreadable(launcher, task, reason));
            }
            Err(error) => out.push(unreadable(launcher, task, error.to_string())),
        }
    }
    let known: std::collections::BTreeSet<TaskId> = out.iter().map(|one| one.task).collect();
    let kept = |task: TaskId| known.contains(&task) || launcher.layout.task(task).exists();
    let swept = launcher.isolation.sweep(kept);
    if swept > 0 {
        tracing::info!(swept, "killed cgroups that belong to no task");
    }
    launcher.drivers.all().for_each(|it| it.adopt(&running));
    launcher.restricted_ports.adopt(&running);
    Ok(out)
}

/// Moves an adopted task's shim into the task unit, in case its agent ended before doing so.
fn place_shim(launcher: &Launcher, directory: &Path) -> std::io::Result<()> {
    let running =
        read_record::<RunningRecord>(directory, RUNNING).map_err(std::io::Error::other)?;
    running.map_or(Ok(()), |it| launcher.isolation.place_shim(it.shim.pid))
}

/// Recovers a task without a usable specification: as exited if that is recorded, otherwise as an
/// orphan to kill.
fn unreadable(launcher: &Launcher, task: TaskId, reason: String) -> RecoveredTask {
    tracing::error!(%task, reason, "cannot read the records of a task from a previous agent run");
    let directory = launcher.layout.task(task);
    let found = match read_exit(&directory) {
        Input::Exited(ending) => RecoveredState::Exited {
            input: Input::Exited(ending),
            stop: read_stop(&directory),
        },
        _ => RecoveredState::Orphaned {
            reason: format!("its records cannot be read: {reason}"),
            cause: ExitCause::RecordsUnreadable,
        },
    };
    RecoveredTask {
        task,
        order: None,
        launch: None,
        restart: None,
        groups: TaskCgroups::default(),
        found,
    }
}

/// Whether nothing was ever started in a task's directory, nor is about to be.
fn is_unstarted(launcher: &Launcher, task: TaskId) -> bool {
    let directory = launcher.layout.task(task);
    let was_started = [RUNNING, EXITED]
        .iter()
        .any(|name| directory.join(name).exists());
    !was_started && !is_locked(&directory) && launcher.processes(task).shims().is_empty()
}

/// Like [`inspect`], with the restart state of a task that has one.
fn inspect_restartable(
    directory: &Path,
    boot_id: &str,
) -> Option<(RecoveredState, Option<RestartState>)> {
    let found = inspect(directory, boot_id);
    let Some((restart, has_rebooted)) = read_state(directory, boot_id) else {
        return Some((found?, None));
    };
    let found = match found {
        _ if has_rebooted => rebooted(),
        Some(found) => found,
        None => RecoveredState::Exited {
            input: prepare_failure("its agent restarted".to_owned()),
            stop: None,
        },
    };
    Some((found, Some(restart)))
}

fn rebooted() -> RecoveredState {
    RecoveredState::Orphaned {
        reason: "the node was rebooted".to_owned(),
        cause: ExitCause::MachineRestarted,
    }
}

/// The state of a task that has a specification; `None` if it was never started.
fn inspect(directory: &Path, boot_id: &str) -> Option<RecoveredState> {
    if directory.join(EXITED).exists() {
        return Some(state_without_shim(directory));
    }
    match wait_for_running(directory) {
        Ok(Some(record)) => Some(classify(directory, boot_id, &record)),
        Ok(None) => None,
        Err((reason, cause)) => Some(RecoveredState::Orphaned { reason, cause }),
    }
}

/// The state of a task whose shim is gone.
fn state_without_shim(directory: &Path) -> RecoveredState {
    match read_exit(directory) {
        Input::SupervisorDied { reason, cause } => RecoveredState::Orphaned { reason, cause },
        input => RecoveredState::Exited {
            input,
            stop: read_stop(directory),
        },
    }
}

fn classify(directory: &Path, boot_id: &str, record: &RunningRecord) -> RecoveredState {
    if record.boot_id != boot_id {
        return rebooted();
    }
    match AdoptedShim::pin(record.shim) {
        Some(shim) => RecoveredState::Running {
            shim,
            step: record.step,
            adopted: AdoptedTask {
                pid: record.task.pid,
                at: WallTime(record.started_at_ms),
                // The program's start time on the boot clock, according to Linux.
                started: BootTime(record.task.start_ticks.saturating_mul(proc::MS_PER_TICK)),
                checkpoint: read_checkpoint(directory, boot_id),
            },
        },
        // Read again: the shim may have written its record just now.
        None => state_without_shim(directory),
    }
}

/// Whether a shim holds this directory.
fn is_locked(directory: &Path) -> bool {
    File::open(directory.join(LOCK))
        .is_ok_and(|lock| flock(&lock, FlockOperation::NonBlockingLockShared).is_err())
}

/// Waits for a shim that holds the lock to write its record; `None` if there is neither a record
/// nor a lock holder.
fn wait_for_running(directory: &Path) -> Result<Option<RunningRecord>, (String, ExitCause)> {
    let begin = Instant::now();
    loop {
        // Check the lock first: if it is free, no shim will write a record any more.
        let is_held = is_locked(directory);
        let record = read_record::<RunningRecord>(directory, RUNNING).map_err(|error| {
            let reason = format!("its records cannot be read: {error}");
            (reason, ExitCause::RecordsUnreadable)
        })?;
        if record.is_some() || !is_held {
            return Ok(record);
        }
        if begin.elapsed() > SHIM_START_TIMEOUT {
            let reason = "its shim holds it and does not start it".to_owned();
            return Err((reason, ExitCause::ShimDied));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}
