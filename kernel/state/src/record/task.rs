//! Task records and their retention limits.

use std::collections::BTreeMap;

use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::restart::Restarts;
use kelson_model::task::{CheckState, Exit, StopReason, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;
use serde::Deserialize;

/// A slot's attempt count resets if its task stayed healthy for this long.
pub const BACKOFF_RESET_AFTER: Millis = Millis(60_000);

/// How many refused tasks, which never ran, are retained per slot. The newest has the count of
/// consecutive refusals.
pub const RETAINED_REFUSED_PER_SLOT: usize = 1;

/// Maximum number of forgotten tasks retained per workload, for display.
pub const RETAINED_FORGOTTEN: usize = 10;

/// Maximum number of unknown tasks recorded per agent.
pub const MAX_UNKNOWN_TASKS: usize = 1000;

/// The complete record of a task, as stored and transferred. In a state it is read through a
/// [`TaskRef`](crate::tasks::TaskRef).
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Task {
    /// Its permanent ID.
    pub id: TaskId,
    /// Its workload.
    pub workload: WorkloadId,
    /// The object of that workload.
    pub object: ObjectKey,
    /// The seat that launched it.
    pub seat: SeatId,
    /// The generation that it runs.
    pub generation: u64,
    /// Its template's index in that generation.
    pub template: u32,
    /// Content id of that template.
    pub template_id: u64,
    /// Its slot in the workload.
    pub slot: u32,
    /// Its agent.
    pub agent: AgentId,
    /// The resources that it holds until it terminates.
    pub resources: Resources,
    /// Its allocated ports, by name.
    pub ports: BTreeMap<String, u16>,
    /// Its stop order, if any.
    pub stop: Option<StopOrder>,
    /// The generation of its assignment, starting at 1.
    pub assignment: u64,
    /// Its lifecycle state.
    pub state: TaskState,
    /// When it entered that state.
    pub state_since: ClusterTime,
    /// The result of its health check.
    pub health: CheckState,
    /// The start of its current healthy period.
    pub healthy_since: Option<ClusterTime>,
    /// Whether it is ready for traffic.
    pub is_ready: bool,
    /// Its process ID.
    pub pid: Option<u32>,
    /// When its process started, for display.
    pub started_at: Option<WallTime>,
    /// How it exited.
    pub exit: Option<Exit>,
    /// The sequence of the last status update that was applied.
    pub sequence: u64,
    /// The number of consecutive attempts in its slot, including this one.
    pub attempts: u32,
    /// The number of consecutive refused launches in its slot before it. They do not count as
    /// attempts.
    #[serde(default)]
    pub refusals: u32,
    /// Whether its scheduler has forgotten it. It is then retained only for display.
    pub is_forgotten: bool,
    /// The isolation features that are not enforced for it.
    pub isolation: String,
    /// Its agent's status message.
    pub message: String,
    /// Variables set by its launch in addition to the template's. Once it has terminated, only
    /// its run number remains.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// Its restarts in place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<Restarts>,
    /// The restarts of this version in its slot, up to and including its own launch.
    #[serde(skip)]
    pub inherited_restarts: u32,
}

/// The reason and author of a stop order.
#[cfg_attr(test, derive(serde::Serialize))]
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopOrder {
    /// The reason.
    pub reason: StopReason,
    /// Who requested it.
    pub by: Principal,
}

/// A task that an adopted agent runs and that this cluster did not launch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnknownTask {
    /// Its name, such as `web.2 of Service default/web`.
    pub name: String,
    /// Whether a user has requested that it stop.
    pub is_stopping: bool,
}
