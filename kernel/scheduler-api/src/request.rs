//! The input of a scheduler turn: rows, offers, calls and messages.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::framework::Limits;
use kelson_model::id::{AgentId, Digest, Index, TaskId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::resources::{Amount, Resources};
use kelson_model::task::{CheckState, TaskState};
use kelson_model::time::{ClusterTime, WallTime};
use serde::{Deserialize, Serialize};

use crate::outcome::{Demand, Op};
use crate::refusal::RefusalDetails;

/// One framework in one namespace: the unit of turn, cursor, state, limits, back-off and fair
/// share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeatId {
    /// The framework's object.
    pub framework: ObjectKey,
    /// The namespace that it serves here.
    pub namespace: Namespace,
}

impl SeatId {
    /// A key that sorts before every seat of a framework.
    pub fn first_of(framework: &ObjectKey) -> Self {
        Self {
            framework: framework.clone(),
            namespace: Namespace::lower_bound(),
        }
    }
}

impl fmt::Display for SeatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.framework.name, self.namespace)
    }
}

/// A workload as its scheduler sees it; see `workload-columns` in the scheduler API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadRow {
    /// Its permanent ID.
    pub id: WorkloadId,
    /// The newest generation.
    pub generation: u64,
    /// The generation last declared good; 0: none.
    pub good_generation: u64,
    /// The generation that must not be tried; 0: none.
    pub quarantined_generation: u64,
    /// Content id of template 0 of `generation`.
    pub template_id: u64,
    /// Content id of template 0 of `good_generation`; 0: none.
    pub good_template_id: u64,
    /// When `generation` was created.
    pub generation_since: ClusterTime,
    /// The index of its kind in the framework's description.
    pub kind: u32,
    /// Whether it was removed, so that its tasks must stop.
    pub is_gone: bool,
}

/// A task as its scheduler sees it; see `task-columns` in the scheduler API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRow {
    /// Its permanent ID.
    pub id: TaskId,
    /// Its workload.
    pub workload: WorkloadId,
    /// The generation that it runs.
    pub generation: u64,
    /// Its template's index.
    pub template: u32,
    /// Content id of that template.
    pub template_id: u64,
    /// Its slot in the workload.
    pub slot: u32,
    /// Its agent.
    pub agent: AgentId,
    /// Its lifecycle state.
    pub state: TaskState,
    /// The result of its health check.
    pub health: CheckState,
    /// Whether it is ready for traffic.
    pub is_ready: bool,
    /// Whether it has a stop order.
    pub is_stop_requested: bool,
    /// Whether a user stopped it.
    pub is_stopped_manually: bool,
    /// Whether the memory limit killed it.
    pub is_out_of_memory: bool,
    /// Whether it lost its agent or node.
    pub is_agent_lost: bool,
    /// Whether it never ran because its ports were in use.
    pub is_port_taken: bool,
    /// Whether it never ran because its node could not start it.
    pub is_node_unfit: bool,
    /// Whether the kernel has forgotten it.
    pub is_gone: bool,
    /// When it entered `state`.
    pub state_since: ClusterTime,
    /// The start of its current healthy period.
    pub healthy_since: Option<ClusterTime>,
    /// Its eviction deadline, if any. A preempted task is stopped then; one that is being
    /// rebalanced stays.
    pub deadline: Option<ClusterTime>,
    /// Its exit status.
    pub exit_code: Option<i32>,
    /// The number of consecutive attempts in its slot, including this one. For a refused task, the
    /// number of consecutive refusals.
    pub attempts: u32,
}

/// Where a task can be reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The address of its agent.
    pub address: String,
    /// Its ports by name.
    pub ports: BTreeMap<String, u16>,
}

/// An agent's availability to schedulers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// It accepts tasks.
    Ready,
    /// It is no longer offered, and its tasks should move off.
    Draining,
    /// It is unreachable, but its tasks may still be running.
    Unreachable,
    /// It will not come back.
    Gone,
}

/// An agent as schedulers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRow {
    /// Its ID, which fits in 32 bits.
    pub id: AgentId,
    /// Its availability.
    pub state: Availability,
    /// When it entered that state.
    pub since: ClusterTime,
    /// When the kernel stops the tasks that remain in a drain.
    pub deadline: Option<ClusterTime>,
    /// Its total resources.
    pub total: Resources,
    /// Its free resources.
    pub free: Resources,
    /// Its attributes, name and value.
    pub attributes: Arc<Vec<(String, String)>>,
}

/// Capacity for `count` tasks of one demand on one agent, valid for one turn.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Offer {
    /// The demand that it answers.
    pub key: u64,
    /// The workload of that demand.
    pub workload: WorkloadId,
    /// The generation of that demand.
    pub generation: u64,
    /// The template of that demand.
    pub template: u32,
    /// The agent.
    pub agent: AgentId,
    /// The number of tasks.
    pub count: u32,
}

/// A pending call to the scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallRow {
    /// Its ID: the index of the entry that recorded it.
    pub id: Index,
    /// When it arrived.
    pub since: ClusterTime,
    /// A command that the framework defines.
    pub verb: String,
    /// The caller's name.
    pub caller: String,
    /// JSON text.
    pub arguments: Arc<str>,
}

/// A message from a task to its scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub task: TaskId,
    /// Its sequence number within the task, starting at 1.
    pub number: u64,
    /// JSON text.
    pub body: Arc<str>,
}

/// A rejected operation of the last committed turn.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RefusalRow {
    /// The group it was in.
    pub group: u32,
    /// The task, workload or call that it named; 0 where it named none.
    pub subject: u64,
    /// The message for users.
    pub reason: String,
    /// The numeric details.
    #[serde(skip)]
    pub details: RefusalDetails,
}

/// Rows of one seat: all of them, or those that changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SeatRows {
    /// By id.
    pub workloads: Vec<WorkloadRow>,
    /// By id.
    pub tasks: Vec<TaskRow>,
    /// By id.
    pub agents: Vec<AgentRow>,
}

/// A seat's reads beyond its changed rows, computed on demand from the turn's state.
pub trait SeatView: Send + Sync {
    /// All rows, for `restore`.
    fn all_rows(&self) -> SeatRows;
    /// The number of workloads and tasks among all rows.
    fn row_count(&self) -> usize;
    /// The normalised specification of a generation of one of the seat's own workloads, as JSON
    /// text.
    fn spec(&self, workload: WorkloadId, generation: u64) -> Option<String>;
    /// The name of one of the seat's own workloads.
    fn name(&self, workload: WorkloadId) -> Option<String>;
    /// The attributes of an agent that may serve the seat or runs its tasks.
    fn attributes(&self, agent: AgentId) -> Option<Arc<Vec<(String, String)>>>;
    /// The exit reason of one of the seat's tasks, for display.
    fn exit_reason(&self, task: TaskId) -> Option<String>;
    /// The endpoint of one of the seat's live tasks.
    fn endpoint(&self, task: TaskId) -> Option<Endpoint>;
    /// The slots of one of the seat's workloads that have volumes which a template requests, in
    /// order. Each has the agent for its tasks, or `None` if it cannot be placed now.
    fn volumes(
        &self,
        workload: WorkloadId,
        generation: u64,
        template: u32,
    ) -> Vec<(u32, Option<AgentId>)>;
    /// The agents eligible for a task of one of the seat's workloads, in order, each with whether
    /// it accepts tasks now.
    fn suitable_agents(&self, _query: Suitable) -> Vec<(AgentId, bool)> {
        Vec::new()
    }
    /// The capacity bits of `suitable-flags` for the result of [`Self::suitable_agents`],
    /// in the same order. Empty if none is set.
    fn capacity_flags(&self, _query: Suitable, _agents: &[(AgentId, bool)]) -> Vec<u32> {
        Vec::new()
    }
    /// The free share of each device of a resource, on an agent that may serve the seat or runs its
    /// tasks.
    fn devices(&self, agent: AgentId, resource: &str) -> Vec<Amount>;
    /// The ids of these devices, in the same order.
    fn device_ids(&self, agent: AgentId, resource: &str) -> Vec<String>;
    /// Whether this operation would set the status that the workload already has.
    fn is_status_unchanged(&self, status: &Op) -> bool;
    /// The demand that the seat holds.
    fn demand(&self) -> Arc<Vec<Demand>>;
}

/// Everything that one turn is a function of.
#[derive(Clone)]
pub struct TurnRequest {
    /// The seat.
    pub seat: SeatId,
    /// The component; it must have been loaded.
    pub component: Digest,
    /// Its resource limits.
    pub limits: Limits,
    /// `spec.config` as JSON text.
    pub config: Arc<str>,
    /// The turn's number: one more than the last committed.
    pub turn_no: u64,
    /// Cluster time.
    pub now: ClusterTime,
    /// Wall time according to the log. It may go backwards.
    pub wall: WallTime,
    /// Below 2^53.
    pub seed: u64,
    /// The rows changed since the last committed turn.
    pub changed: SeatRows,
    /// The offers for this turn.
    pub offers: Vec<Offer>,
    /// The rejected operations of the last committed turn.
    pub refusals: Vec<RefusalRow>,
    /// The pending calls.
    pub calls: Vec<CallRow>,
    /// Task messages, in order for each task.
    pub messages: Vec<Message>,
    /// The seat's key-value pairs.
    pub pairs: OrdMap<String, Arc<[u8]>>,
    /// Everything else that it may read.
    pub view: Arc<dyn SeatView>,
    /// Whether an instance is created for this turn and dropped afterwards.
    pub is_throw_away: bool,
}

/// A query for the agents that are eligible for a template.
#[derive(Debug, Clone, Copy)]
pub struct Suitable {
    /// The workload.
    pub workload: WorkloadId,
    /// The generation.
    pub generation: u64,
    /// The template's index.
    pub template: u32,
    /// Only agents with a higher ID are returned.
    pub after: AgentId,
    /// The maximum number of results.
    pub most: usize,
}

/// Values by key.
pub type Pairs = OrdMap<String, Arc<[u8]>>;
