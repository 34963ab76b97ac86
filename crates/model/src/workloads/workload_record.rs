//! What the cluster retains about one workload: its revisions, restarts and failures.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, Index, Revision, TaskId};
use crate::principal::Principal;
use crate::release::{CommitRef, ReleaseView};
use crate::time::{WallTime, rfc3339};

/// What created a generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum GenerationCause {
    /// A change in git.
    Commit,
    /// A manual or automated edit, or its revert.
    Edit,
    /// `kelson restart`.
    Restart,
    /// An undo, an abort or a pin that restored an earlier release.
    Rollback,
}

/// The origin and outcome of a generation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GenerationInfo {
    /// The revision that its specification comes from; absent for edits and restarts.
    pub revision: Option<Revision>,
    /// The commit's author, or the user.
    pub by: Principal,
    /// When it was created.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// What created it.
    pub cause: GenerationCause,
    /// Whether its scheduler has declared a generation with its templates good.
    pub was_good: bool,
    /// For a rollback, the release that it restored.
    pub restores: Option<u64>,
    /// The revision that the object was accepted from before `revision`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous: Option<Revision>,
    /// The commits between the two that made it, newest first; empty if unknown.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub commits: Vec<CommitRef>,
}

/// Why a run of a task failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum FailureCause {
    /// It exited, or a signal killed it.
    Exited,
    /// It exceeded its memory limit.
    OutOfMemory,
    /// It failed its health check, or timed out.
    FailedCheck,
    /// Its program could not be started.
    StartFailed,
    /// Its node was lost or rebooted.
    NodeLost,
}

/// The stored evidence of one failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskFailure {
    /// The log entry that recorded it.
    pub index: Index,
    /// When it was recorded.
    pub at: WallTime,
    /// The task.
    pub task: TaskId,
    /// Its slot.
    pub slot: u32,
    /// Its agent.
    pub agent: AgentId,
    /// That agent's name.
    pub agent_name: String,
    /// The generation that it ran.
    pub generation: u64,
    /// The kind of failure.
    pub cause: FailureCause,
    /// The exit status.
    pub code: Option<i32>,
    /// The signal's number.
    pub signal: Option<i32>,
    /// The exit reason, with the result of a failed check.
    pub message: String,
    /// When the failed run started.
    pub started_at: Option<WallTime>,
    /// The task's total restarts before the failure.
    pub restarts: u32,
}

impl TaskFailure {
    /// Crashes that are further apart than this many milliseconds are not a loop.
    const LONGEST_LOOP: u64 = 3_600_000;
    /// A loop has ended once this many times the length of the failed run has passed.
    const RECOVERY_FACTOR: u64 = 3;

    /// The length of the failed run, in milliseconds.
    pub fn run_length(&self) -> Option<u64> {
        Some(self.at.0.saturating_sub(self.started_at?.0))
    }

    /// If it repeats a crash: when the loop has ended, unless the task crashes again. `previous` is
    /// the last failure of the same slot.
    pub fn crash_loop_end(&self, previous: Option<&Self>) -> Option<WallTime> {
        // A restart after a reboot is counted, but is not a crash.
        let is_crash = |it: &Self| it.cause != FailureCause::NodeLost;
        let is_repeated = self.restarts > 0 && is_crash(self) && previous.is_none_or(is_crash);
        let run = self.run_length();
        let run = run.filter(|it| is_repeated && *it <= Self::LONGEST_LOOP)?;
        Some(WallTime(
            self.at.0.saturating_add(run * Self::RECOVERY_FACTOR),
        ))
    }
}

/// A workload's record, GET /v1/object/record.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WorkloadRecordView {
    /// The restarts of all its tasks since it was created.
    pub total_restarts: u64,
    /// Its retained releases, newest first.
    #[serde(default)]
    pub releases: Vec<ReleaseView>,
    /// Its retained generations, newest first.
    pub revisions: Vec<WorkloadRevision>,
    /// Its last failures, newest first.
    pub failures: Vec<FailureRow>,
}

/// One generation of a workload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadRevision {
    /// Its number.
    pub generation: u64,
    /// The release that it belongs to.
    #[serde(default)]
    pub release: u64,
    /// Absent if it was created before cluster version 4.
    pub info: Option<GenerationInfo>,
}

/// One failure of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FailureRow {
    /// When it was recorded, in RFC 3339.
    pub at: String,
    /// `tsk_7`.
    pub task: String,
    /// `web.2`.
    pub name: String,
    /// `agt_1`.
    pub agent: String,
    /// That agent's name.
    pub agent_name: String,
    /// The generation that it ran.
    pub generation: u64,
    /// The kind of failure.
    pub cause: FailureCause,
    /// The exit status.
    pub code: Option<i32>,
    /// The signal's number.
    pub signal: Option<i32>,
    /// The exit reason, with the result of a failed check.
    pub message: String,
    /// When the failed run started, in RFC 3339.
    pub started_at: Option<String>,
    /// Whether the task is still retained, so that its log can be requested.
    pub is_retained: bool,
}
