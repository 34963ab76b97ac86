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
    /// What comes before every seat of a framework.
    pub fn first_of(framework: &ObjectKey) -> Self {
        Self {
            framework: framework.clone(),
            namespace: Namespace::first(),
        }
    }
}

impl fmt::Display for SeatId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.framework.name, self.namespace)
    }
}

/// A workload as its scheduler sees it; see `workload-columns` of the treaty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadRow {
    /// Names it for ever.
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
    /// When `generation` came to be.
    pub generation_since: ClusterTime,
    /// Place of the kind in the framework's description.
    pub kind: u32,
    /// It was removed; its tasks must end.
    pub is_gone: bool,
}

/// A task as its scheduler sees it; see `task-columns` of the treaty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRow {
    /// Names it for ever.
    pub id: TaskId,
    /// Whose it is.
    pub workload: WorkloadId,
    /// What it runs.
    pub generation: u64,
    /// Which template of the kind.
    pub template: u32,
    /// Content id of that template.
    pub template_id: u64,
    /// Which slot of the workload.
    pub slot: u32,
    /// Where.
    pub agent: AgentId,
    /// Where it stands.
    pub state: TaskState,
    /// What its health check says.
    pub health: CheckState,
    /// Whether it is ready for traffic.
    pub is_ready: bool,
    /// Whether it was asked to end.
    pub is_stop_asked: bool,
    /// Whether a person ended it.
    pub is_ended_by_hand: bool,
    /// Whether the memory limit killed it.
    pub is_out_of_memory: bool,
    /// Whether its agent or the machine died under it.
    pub is_agent_lost: bool,
    /// Whether it never ran because others had its ports.
    pub is_port_taken: bool,
    /// Whether it never ran because its machine could not start it.
    pub is_machine_unfit: bool,
    /// Whether the kernel has forgotten it.
    pub is_gone: bool,
    /// Since when it is in `state`.
    pub state_since: ClusterTime,
    /// Since when it is healthy without a break.
    pub healthy_since: Option<ClusterTime>,
    /// Until when it is to move off: tasks of a higher priority need its room, and the kernel ends
    /// it then; or it would stand better elsewhere, and stays. Absent: it need not go.
    pub deadline: Option<ClusterTime>,
    /// Its exit status.
    pub exit_code: Option<i32>,
    /// How often its slot was tried in a row, this task included; where it was refused: how often
    /// in a row that happened.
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

/// How an agent stands to schedulers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// Tasks may go there.
    Ready,
    /// It is offered no more, and its tasks are to move off.
    Draining,
    /// It cannot be reached now; what runs there may still run.
    Unreachable,
    /// It will not come back.
    Gone,
}

/// An agent as schedulers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentRow {
    /// Names it; its number fits 32 bits.
    pub id: AgentId,
    /// Whether it can be counted on.
    pub state: Availability,
    /// Since when.
    pub since: ClusterTime,
    /// When the kernel ends what is left there of a drain.
    pub deadline: Option<ClusterTime>,
    /// What it gives.
    pub total: Resources,
    /// What is free on it.
    pub free: Resources,
    /// Its attributes, name and value.
    pub attributes: Arc<Vec<(String, String)>>,
}

/// Room for `count` tasks of one demand on one agent, for one turn.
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
    /// Where.
    pub agent: AgentId,
    /// For how many tasks.
    pub count: u32,
}

/// Something that somebody has asked of the scheduler and that waits for an answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallRow {
    /// Names it: the entry that has recorded it.
    pub id: Index,
    /// When it came.
    pub since: ClusterTime,
    /// One of the framework's own verbs.
    pub verb: String,
    /// Who asks.
    pub caller: String,
    /// JSON text.
    pub arguments: Arc<str>,
}

/// Something that a task has said to its scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Which task.
    pub task: TaskId,
    /// Its number: those of a task are counted from 1.
    pub number: u64,
    /// JSON text.
    pub body: Arc<str>,
}

/// An operation of the last counted turn that was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct RefusalRow {
    /// The group it was in.
    pub group: u32,
    /// The task, workload or call that it named; 0 where it named none.
    pub subject: u64,
    /// Why, for people.
    pub reason: String,
    /// The same in numbers.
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

/// Reads of one seat beyond the changed rows: made when they are asked for, from the state of the
/// turn.
pub trait SeatView: Send + Sync {
    /// All rows, for `restore`.
    fn all_rows(&self) -> SeatRows;
    /// How many workloads and tasks these are.
    fn row_count(&self) -> usize;
    /// The normalised specification of a generation of one of the seat's own workloads, as JSON
    /// text.
    fn spec(&self, workload: WorkloadId, generation: u64) -> Option<String>;
    /// The name of one of the seat's own workloads.
    fn name(&self, workload: WorkloadId) -> Option<String>;
    /// The attributes of an agent that may serve the seat or runs its tasks.
    fn attributes(&self, agent: AgentId) -> Option<Arc<Vec<(String, String)>>>;
    /// How one of the seat's own tasks ended, for people.
    fn end(&self, task: TaskId) -> Option<String>;
    /// Where one of the seat's own tasks can be reached, while it has not ended.
    fn endpoint(&self, task: TaskId) -> Option<Endpoint>;
    /// The slots of one of the seat's own workloads that have volumes which a template asks for, by
    /// number, and the agent that their tasks can be launched on; none: nowhere for now.
    fn volumes(
        &self,
        workload: WorkloadId,
        generation: u64,
        template: u32,
    ) -> Vec<(u32, Option<AgentId>)>;
    /// Agents on which a task of one of the seat's own workloads belongs, in order, each with
    /// whether it takes tasks now.
    fn suitable_agents(&self, _asked: Suitable) -> Vec<(AgentId, bool)> {
        Vec::new()
    }
    /// The capacity bits of `suitable-flags` for the result of [`Self::suitable_agents`],
    /// in the same order. Empty if none is set.
    fn capacity_flags(&self, _asked: Suitable, _agents: &[(AgentId, bool)]) -> Vec<u32> {
        Vec::new()
    }
    /// What is free of each device that makes up a resource of an agent that may serve the seat or
    /// runs its tasks.
    fn devices(&self, agent: AgentId, resource: &str) -> Vec<Amount>;
    /// The ids of these devices, in the same order.
    fn device_ids(&self, agent: AgentId, resource: &str) -> Vec<String>;
    /// Whether this operation would say of a workload what was said of it last.
    fn is_said(&self, status: &Op) -> bool;
    /// The demand that the seat holds.
    fn demand(&self) -> Arc<Vec<Demand>>;
}

/// Everything that one turn is a function of.
#[derive(Clone)]
pub struct TurnRequest {
    /// Which seat.
    pub seat: SeatId,
    /// The component; it must have been loaded.
    pub component: Digest,
    /// What it may use.
    pub limits: Limits,
    /// `spec.config` as JSON text.
    pub config: Arc<str>,
    /// The number of this turn; one more than the last that counted.
    pub turn_no: u64,
    /// Cluster time.
    pub now: ClusterTime,
    /// Wall time, as the log has it; it may go back.
    pub wall: WallTime,
    /// Below 2^53.
    pub seed: u64,
    /// The rows changed since the last counted turn.
    pub changed: SeatRows,
    /// The offers cut for this turn.
    pub offers: Vec<Offer>,
    /// What was refused of the last counted turn.
    pub refusals: Vec<RefusalRow>,
    /// What waits for an answer.
    pub calls: Vec<CallRow>,
    /// What tasks have said, those of each task in their order.
    pub messages: Vec<Message>,
    /// The seat's key-value pairs.
    pub pairs: OrdMap<String, Arc<[u8]>>,
    /// Everything else that it may read.
    pub view: Arc<dyn SeatView>,
    /// Whether the instance is made anew for this turn and dropped after it.
    pub is_throw_away: bool,
}

/// A question for the agents that suit a template.
#[derive(Debug, Clone, Copy)]
pub struct Suitable {
    /// Whose.
    pub workload: WorkloadId,
    /// Of which generation.
    pub generation: u64,
    /// Its place in the kind's list.
    pub template: u32,
    /// Those behind this one.
    pub after: AgentId,
    /// How many at the most.
    pub most: usize,
}

/// Values by key.
pub type Pairs = OrdMap<String, Arc<[u8]>>;
