//! The restarts, failures and events that are retained for each workload.

use std::fmt;
use std::sync::Arc;

use kelson_model::id::WorkloadId;
use kelson_model::workload_record::TaskFailure;

/// The restarts and failures of a workload. One that has never failed has no record.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkloadRecord {
    /// Restarts in place, plus replacements of failed tasks.
    pub total_restarts: u64,
    /// The last failures, oldest first.
    pub failures: Vec<Arc<TaskFailure>>,
}

impl WorkloadRecord {
    /// The number of retained failures.
    pub const MAX_FAILURES: usize = 20;
}

/// A group of events that can evict only each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventClass {
    /// Tasks that start and stop as planned, edits and scheduler notes.
    Routine,
    /// Commits, rollouts, and whatever has no other class.
    Change,
    /// Crashes, automatic rollbacks and alerts.
    Failure,
    /// Agents and their conditions.
    Node,
    /// The autoscaler's decisions and conditions.
    Scaling,
}

impl EventClass {
    pub(crate) const ALL: [Self; 5] = [
        Self::Routine,
        Self::Change,
        Self::Failure,
        Self::Node,
        Self::Scaling,
    ];

    /// The class of an event that is not the failure of a task.
    pub(crate) fn of(reason: &str) -> Self {
        let starts_with = |all: &[&str]| all.iter().any(|it| reason.starts_with(it));
        if starts_with(&["Task", "Note", "Drift", "ChangedByHand"]) {
            Self::Routine
        } else if starts_with(&["Scaled", "Scaling"]) {
            Self::Scaling
        } else if starts_with(&["Agent", "Node", "Losses"]) {
            Self::Node
        } else if starts_with(&["Alert", "Quarantined", "RolledBack", "VolumeMissing"])
            || reason.ends_with("Failed")
        {
            Self::Failure
        } else {
            Self::Change
        }
    }
}

/// Identifies one bounded list of events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct EventLogId {
    /// `None` for nodes, sources, deleted workloads and objects without tasks.
    pub workload: Option<WorkloadId>,
    /// The class of its events.
    pub class: EventClass,
}

impl fmt::Display for EventLogId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.workload {
            Some(workload) => write!(out, "{workload} {:?}", self.class),
            None => write!(out, "cluster {:?}", self.class),
        }
    }
}
