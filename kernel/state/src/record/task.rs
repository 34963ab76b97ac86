//! Task records and their retention limits.

use std::collections::BTreeMap;

use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::task::{CheckState, Exit, StopReason, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;
use serde::Deserialize;

/// A slot whose task stayed healthy for at least this long begins again with its first attempt.
pub const STEADY: Millis = Millis(60_000);

/// How many tasks of a slot that were refused, and so never ran, are kept beside them: the
/// youngest, which says how often that happened in a row.
pub const KEPT_TRIES_OF_SLOT: usize = 1;

/// How many of the ended tasks that the scheduler of a workload has done with are kept for people,
/// at most.
pub const KEPT_FORGOTTEN: usize = 10;

/// How many tasks of another cluster are known of one agent, at most.
pub const MOST_STRANGERS: usize = 1000;

/// One task, whole, as it is stored and handed on; in a state it is a
/// [`TaskRef`](crate::tasks::TaskRef).
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// Names it for ever.
    pub id: TaskId,
    /// Whose it is.
    pub workload: WorkloadId,
    /// The object of that workload.
    pub object: ObjectKey,
    /// The seat that launched it.
    pub seat: SeatId,
    /// What it runs.
    pub generation: u64,
    /// Which template of the generation.
    pub template: u32,
    /// Content id of that template.
    pub template_id: u64,
    /// Which slot of the workload.
    pub slot: u32,
    /// Where.
    pub agent: AgentId,
    /// What it takes from its agent until it has ended.
    pub resources: Resources,
    /// The ports it was given, by name.
    pub ports: BTreeMap<String, u16>,
    /// Whether, why and by whom it is asked to end.
    pub stop: Option<StopOrder>,
    /// Grows with each change of its assignment; begins at 1.
    pub assignment: u64,
    /// Where it stands.
    pub state: TaskState,
    /// Since when.
    pub state_since: ClusterTime,
    /// What its health check says.
    pub health: CheckState,
    /// Since when it is healthy without a break.
    pub healthy_since: Option<ClusterTime>,
    /// Whether it is ready for traffic.
    pub is_ready: bool,
    /// The process id of its program.
    pub pid: Option<u32>,
    /// When its program started, for people.
    pub started_at: Option<WallTime>,
    /// How it ended.
    pub exit: Option<Exit>,
    /// The sequence of the last status update that was applied.
    pub sequence: u64,
    /// How often its slot was tried in a row, this task included.
    pub attempts: u32,
    /// How often in a row its slot was refused its ports before it; such a try is no attempt.
    #[serde(default)]
    pub refusals: u32,
    /// Its scheduler has done with it; it is kept for people only.
    pub is_forgotten: bool,
    /// What is not enforced for it.
    pub isolation: String,
    /// What its agent says it does or waits for.
    pub message: String,
    /// Variables that its launch has given to it, beside those of its template, until it has ended.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
}

/// Why and by whom a task is asked to end.
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopOrder {
    /// Why.
    pub reason: StopReason,
    /// Who asked.
    pub by: Principal,
}

/// A task that an agent runs and that this cluster has not launched: the agent was taken over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stranger {
    /// What it was called: `web.2 of Service default/web`.
    pub name: String,
    /// Whether somebody has asked for its end.
    pub is_ending: bool,
}
