//! The inputs and effects of the task state machine.

use kelson_model::quantity::Millis;
use kelson_model::restart::RestartPolicy;
use kelson_model::task::ExitCause;
use kelson_model::time::WallTime;
use serde::{Deserialize, Serialize};

use crate::boot_time::BootTime;
use crate::health_state::ProbeCheckpoint;
use crate::update_queue::Report;

/// Selects the health check or the readiness check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckKind {
    /// Whether it works.
    Health,
    /// Whether it may take traffic.
    Readiness,
}

/// Selects one of a task's hooks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HookKind {
    /// After the start.
    PostStart,
    /// Before the stop signal.
    PreStop,
}

/// How a program exited, as recorded by its shim.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProcessExit {
    /// The exit status, after a normal exit.
    pub code: Option<i32>,
    /// The signal that killed it, if any.
    pub signal: Option<i32>,
    /// Whether the memory limit killed it.
    pub oom: bool,
    /// Whether the shim had been asked to signal it.
    pub by_agent: bool,
    /// Whether it was stopped because the agent's lease expired.
    pub is_fenced: bool,
    /// The error, if it could not be started.
    pub not_started: Option<String>,
    /// The ports whose use by other processes on the node prevented the start.
    pub taken_ports: Vec<u16>,
    /// The init step that was running, if any.
    pub step: Option<String>,
}

/// An event that drives the task state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Its directory and files exist, and its specification is durable.
    Prepared,
    /// Preparation failed permanently.
    PrepareFailed {
        /// A human-readable reason.
        reason: String,
        /// The cause, if the task itself is not to blame.
        cause: Option<ExitCause>,
    },
    /// The task left the start queue, and its shim was spawned.
    ShimSpawned,
    /// The init step of this name runs.
    Initializing(String),
    /// The program runs.
    Started {
        /// Its process id.
        pid: u32,
        /// The start time.
        at: WallTime,
    },
    /// The shim has recorded the program's exit and has exited too.
    Exited(ProcessExit),
    /// The shim died without recording an exit, and the task's processes were killed.
    SupervisorDied {
        /// A human-readable reason.
        reason: String,
        /// The machine-readable cause.
        cause: ExitCause,
    },
    /// The kernel requests a stop.
    Stop {
        /// The protocol's keyword for the stop reason.
        reason: String,
    },
    /// The agent is shutting down and stops its tasks first.
    AgentShutdown,
    /// The removal of its endpoint has propagated, and it has no open connection.
    Drained,
    /// The kernel has recorded its exit.
    Forget,
    /// A probe completed.
    Probed {
        /// The check that was probed.
        which: CheckKind,
        /// The probe's result.
        result: Result<(), String>,
    },
    /// A hook ended, with this result.
    HookEnded(HookKind, Result<(), String>),
    /// The note on what is not enforced for it has changed.
    Isolation(String),
    /// A status message for a waiting or running task, shown unless a check reports a failure.
    StatusMessage(String),
    /// Why its role check fails; empty once that works.
    RoleFailure(String),
    /// A lasting message for while it runs, shown when there is no other.
    Warning(String),
    /// Time has passed.
    Tick,
    /// The kernel grants, changes or revokes the permission to restart it in place.
    RestartPolicy(Option<RestartPolicy>),
    /// Its upstream has accepted a connection.
    UpstreamReachable,
    /// The agent stops it to relieve the node. It is reported as failed.
    Evict {
        /// A human-readable reason.
        message: String,
    },
}

impl Input {
    /// Whether it ends the task permanently.
    pub fn is_stop(&self) -> bool {
        matches!(
            self,
            Self::Stop { .. } | Self::AgentShutdown | Self::Forget | Self::Evict { .. }
        )
    }
}

/// An action that the caller must perform.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Create the directory, write the files and persist the specification; answer `Prepared` or
    /// `PrepareFailed`.
    Prepare,
    /// Start the shim; answer `Started`, `Exited` or `SupervisorDied`.
    StartShim,
    /// Save this for a restarted agent before performing any later effect.
    Checkpoint(TaskCheckpoint),
    /// Save the task's restart state, or delete it if there is none.
    SaveRestarts,
    /// Connect to its upstream; answer `UpstreamReachable` on success.
    CheckUpstream,
    /// Wait for its connections to close; answer Drained. A signal or its exit cancels the wait.
    Drain,
    /// Ask the shim to signal the program's process group.
    Signal(i32),
    /// Kill all of the task's processes, both through the shim and directly.
    KillAll,
    /// Run a hook for at most this long; answer `HookEnded`. Another hook or the exit cancels it.
    RunHook(HookKind, Millis),
    /// Probe; answer Probed.
    Probe(CheckKind),
    /// Report the status to the kernel.
    EmitStatus(Box<Report>),
    /// Delete the task's remaining files. This is the last effect.
    Cleanup,
}

/// The state of a running task that survives an agent restart.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskCheckpoint {
    /// The state of its health check, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<ProbeCheckpoint>,
    /// The state of its readiness check, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness: Option<ProbeCheckpoint>,
    /// The stop in progress, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop: Option<StopCheckpoint>,
    /// Whether its post-start hook has succeeded.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_post_start_done: bool,
    /// Whether the stop signal is waiting for its pre-stop hook.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_in_pre_stop: bool,
}

/// A stop in progress, saved so that the task is signalled once even if the agent restarts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopCheckpoint {
    /// The protocol's keyword for the stop reason.
    pub reason: String,
    /// When the grace period ends.
    pub kill_at: BootTime,
    /// The cause; absent if the kernel requested the stop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ExitCause>,
    /// When the signal is due at the latest; absent once it has been sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drain_until: Option<BootTime>,
}
