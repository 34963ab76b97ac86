//! Task states, exit information and the status updates that agents report.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::restart::Restarts;
use crate::time::WallTime;

/// The variable in which a scheduler gives a task the number of its run. The cluster retains the
/// tasks and logs of recent runs.
pub const RUN_VARIABLE: &str = "KELSON_RUN";

/// A task's lifecycle state. Terminal states are final.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum TaskState {
    /// Launched by the kernel, but not yet picked up by the agent.
    #[default]
    Staging,
    /// The agent is writing files and starting the program.
    Starting,
    /// The program runs.
    Running,
    /// Asked to stop, but still running.
    Stopping,
    /// Exited on its own with status 0. Terminal.
    Finished,
    /// Exited on its own in any other way, or could not be started. Terminal.
    Failed,
    /// Stopped at the kernel's request. Terminal.
    Killed,
    /// The outcome is unknown because its agent or shim is gone. Terminal.
    Lost,
}

impl TaskState {
    /// Whether the state is terminal.
    pub fn is_terminal(self) -> bool {
        match self {
            Self::Staging | Self::Starting | Self::Running | Self::Stopping => false,
            Self::Finished | Self::Failed | Self::Killed | Self::Lost => true,
        }
    }
}

/// The result of a health or readiness check.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum CheckState {
    /// No probe has succeeded, and the failure threshold has not been reached.
    #[default]
    Unknown,
    /// The last probe succeeded.
    Healthy,
    /// Too many probes in a row have failed.
    Unhealthy,
}

/// Why a task is being stopped, and by whom.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum StopReason {
    /// Its scheduler replaces it by a newer generation.
    Replaced,
    /// Its scheduler is scaling down.
    ScaledDown,
    /// Its workload was removed.
    Removed,
    /// Its health check failed too often, or it timed out.
    Unhealthy,
    /// A user requested it (`kelson stop`).
    ByHand,
    /// Its agent is draining, and the drain deadline has passed.
    Drained,
    /// Higher-priority tasks need its capacity, or it exceeds an enforced limit.
    Preempted,
}

impl StopReason {
    /// The machine-readable name, such as `scaledDown`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Replaced => "replaced",
            Self::ScaledDown => "scaledDown",
            Self::Removed => "removed",
            Self::Unhealthy => "unhealthy",
            Self::ByHand => "byHand",
            Self::Drained => "drained",
            Self::Preempted => "preempted",
        }
    }

    /// All reasons; the first four are those that schedulers give.
    pub const ALL: [StopReason; 7] = [
        Self::Replaced,
        Self::ScaledDown,
        Self::Removed,
        Self::Unhealthy,
        Self::ByHand,
        Self::Drained,
        Self::Preempted,
    ];
}

/// The external cause of a task's termination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ExitCause {
    /// The kernel has declared its agent dead.
    AgentGone,
    /// The node rebooted while the task was running.
    MachineRestarted,
    /// Its shim died, or was killed for not responding, so the program's exit status is unknown.
    ShimDied,
    /// The agent's records of the task are unreadable, so its processes were killed.
    RecordsUnreadable,
    /// The agent does not know the task.
    NotThere,
    /// Another process on the node is listening on one of its assigned ports.
    PortsTaken,
    /// Its agent stopped it while shutting down.
    AgentEnds,
    /// Its agent's lease expired, and its workload requires fencing.
    Fenced,
    /// The node could not start it, for example because the disk is full.
    MachineUnfit,
}

impl ExitCause {
    /// All causes.
    pub const ALL: [Self; 9] = [
        Self::AgentGone,
        Self::MachineRestarted,
        Self::ShimDied,
        Self::RecordsUnreadable,
        Self::NotThere,
        Self::PortsTaken,
        Self::AgentEnds,
        Self::Fenced,
        Self::MachineUnfit,
    ];

    /// Whether the task lost its agent or node. A replacement elsewhere needs no backoff, because
    /// this cannot cause a crash loop.
    pub fn is_agent_loss(self) -> bool {
        match self {
            Self::AgentGone | Self::MachineRestarted | Self::AgentEnds | Self::Fenced => true,
            Self::ShimDied
            | Self::RecordsUnreadable
            | Self::NotThere
            | Self::PortsTaken
            | Self::MachineUnfit => false,
        }
    }
}

/// How a task terminated.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Exit {
    /// The exit status, if it exited.
    pub code: Option<i32>,
    /// The signal number, if a signal killed it.
    pub signal: Option<i32>,
    /// Whether the memory limit killed it.
    pub oom: bool,
    /// Whether the agent sent the signal.
    pub by_agent: bool,
    /// A human-readable message, such as `exited with status 1`.
    pub reason: String,
    /// The external cause, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ExitCause>,
    /// Ports in the agent's range that other processes on the node listen on. Reported with
    /// [`ExitCause::PortsTaken`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub taken_ports: Vec<u16>,
}

impl Exit {
    /// Whether the program ever ran; `None` if the agent does not know.
    pub fn has_run(&self) -> Option<bool> {
        if self.code.is_some() || self.signal.is_some() {
            return Some(true);
        }
        match self.cause {
            Some(
                ExitCause::AgentGone
                | ExitCause::MachineRestarted
                | ExitCause::ShimDied
                | ExitCause::RecordsUnreadable,
            ) => None,
            Some(
                ExitCause::NotThere
                | ExitCause::PortsTaken
                | ExitCause::AgentEnds
                | ExitCause::Fenced
                | ExitCause::MachineUnfit,
            )
            | None => Some(false),
        }
    }
}

/// Maximum number of ports in [`Exit::taken_ports`].
pub const MAX_TAKEN_PORTS: usize = 512;

/// The signals that users send to stop programs: HUP, INT, QUIT, KILL, USR1, USR2 and TERM. Any
/// other signal counts as a crash caused by the program's own fault, resource limit or timer.
const USER_SIGNALS: [i32; 7] = [1, 2, 3, 9, 10, 12, 15];

/// Whether a task was stopped manually: by a stop request, or by a signal that came from neither
/// its agent nor the OOM killer. Crashes do not count, and neither does a task that was already
/// stopping for its scheduler or a removal, whichever signal killed it.
pub fn is_manually_stopped(stop: Option<StopReason>, exit: Option<&Exit>) -> bool {
    match stop {
        Some(reason) => reason == StopReason::ByHand,
        None => exit.is_some_and(|exit| {
            let is_sent = exit
                .signal
                .is_some_and(|signal| USER_SIGNALS.contains(&signal));
            is_sent && !exit.by_agent && !exit.oom && exit.cause.is_none()
        }),
    }
}

/// An agent's status update for one task. The kernel applies each (task, sequence) pair once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TaskStatus {
    /// The task.
    pub task: crate::id::TaskId,
    /// Starts at 1 and increments with each update of the task.
    pub sequence: u64,
    /// The lifecycle state.
    pub state: TaskState,
    /// The health check result. A running task without a check is healthy.
    pub health: CheckState,
    /// Whether it is ready for traffic.
    pub ready: bool,
    /// The process id of the program.
    pub pid: Option<u32>,
    /// When the program started.
    pub started_at: Option<WallTime>,
    /// How long it has been continuously healthy, in milliseconds on the agent's monotonic clock.
    pub healthy_for: u64,
    /// How it terminated; present in terminal states.
    pub exit: Option<Exit>,
    /// The limits that this agent does not enforce, such as `memory: none`. Shown with the task.
    #[serde(default)]
    pub isolation: String,
    /// A human-readable message about what it is doing or waiting for.
    #[serde(default)]
    pub message: String,
    /// Its restarts in place, if there are any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Restarts>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn killed_by(signal: i32) -> Exit {
        Exit {
            signal: Some(signal),
            ..Exit::default()
        }
    }

    #[test]
    fn user_signals_are_manual_stops_and_other_signals_are_crashes() {
        for signal in 1..=64 {
            let is_by_hand = [1, 2, 3, 9, 10, 12, 15].contains(&signal);
            let exit = killed_by(signal);
            assert_eq!(
                is_manually_stopped(None, Some(&exit)),
                is_by_hand,
                "{signal}"
            );
        }
    }

    #[test]
    fn only_agent_or_node_termination_counts_as_agent_loss() {
        let deaths: Vec<ExitCause> = ExitCause::ALL
            .into_iter()
            .filter(|cause| cause.is_agent_loss())
            .collect();
        let expected = [
            ExitCause::AgentGone,
            ExitCause::MachineRestarted,
            ExitCause::AgentEnds,
            ExitCause::Fenced,
        ];
        assert_eq!(deaths, expected);
    }

    #[test]
    fn cluster_initiated_stops_are_not_manual() {
        let killed = killed_by(9);
        let by_agent = Exit {
            by_agent: true,
            ..killed.clone()
        };
        let oom = Exit {
            oom: true,
            ..killed.clone()
        };
        assert!(!is_manually_stopped(None, Some(&by_agent)));
        assert!(!is_manually_stopped(None, Some(&oom)));
        assert!(!is_manually_stopped(None, None));
        for reason in StopReason::ALL {
            let is_by_hand = reason == StopReason::ByHand;
            assert_eq!(is_manually_stopped(Some(reason), Some(&killed)), is_by_hand);
        }
    }
}
