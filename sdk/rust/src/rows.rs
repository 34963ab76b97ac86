//! The rows that a scheduler sees. `wit/tables.wit` defines each column.

use std::collections::BTreeMap;

use serde_json::Value;

/// One object of a kind of the framework.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Workload {
    /// Its ID, which is never reused.
    pub id: u64,
    /// Grows with each change of the specification.
    pub generation: u64,
    /// The generation last declared good.
    pub good_generation: Option<u64>,
    /// The generation that must not be tried.
    pub quarantined_generation: Option<u64>,
    /// Identifies the content of template 0 of `generation`.
    pub template_id: u64,
    /// Identifies the content of template 0 of `good_generation`.
    pub good_template_id: Option<u64>,
    /// The cluster time in ms at which `generation` was created.
    pub generation_since: u64,
    /// The index of its kind in the description.
    pub kind: u32,
    /// It was removed, and its tasks must stop. The row disappears after the last of them.
    pub is_gone: bool,
}

/// The state of a task. `Finished`, `Failed`, `Killed` and `Lost` are terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskState {
    /// Assigned, but not yet received by the agent.
    Staging,
    /// The agent starts the program.
    Starting,
    /// The program runs.
    Running,
    /// Asked to stop, and still running.
    Stopping,
    /// Exited with status 0.
    Finished,
    /// Exited with another status, or could not start.
    Failed,
    /// Stopped at the kernel's request.
    Killed,
    /// Unknown, because its agent is gone.
    Lost,
    /// A non-terminal state that is newer than this SDK, by its number.
    Other(u32),
}

impl TaskState {
    /// All states that this SDK knows, indexed by their number in the scheduler API.
    pub const ALL: [TaskState; 8] = [
        Self::Staging,
        Self::Starting,
        Self::Running,
        Self::Stopping,
        Self::Finished,
        Self::Failed,
        Self::Killed,
        Self::Lost,
    ];

    /// Whether the task has terminated.
    #[inline]
    pub fn is_terminal(self) -> bool {
        match self {
            Self::Staging | Self::Starting | Self::Running | Self::Stopping | Self::Other(_) => {
                false
            }
            Self::Finished | Self::Failed | Self::Killed | Self::Lost => true,
        }
    }
}

/// The result of a task's health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Check {
    /// No probe has been conclusive yet.
    #[default]
    Unknown,
    /// It works.
    Healthy,
    /// Too many consecutive probes have failed.
    Unhealthy,
}

impl Check {
    /// All results, indexed by their number in the scheduler API. Any other is `Unknown`.
    pub const ALL: [Check; 3] = [Self::Unknown, Self::Healthy, Self::Unhealthy];
}

/// A running or terminated instance of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Its ID, which is never reused. A later task has a larger one.
    pub id: u64,
    /// Its workload.
    pub workload: u64,
    /// The generation that it runs.
    pub generation: u64,
    /// The index of its template in the kind's list.
    pub template: u32,
    /// Identifies the content of its template.
    pub template_id: u64,
    /// Which slot of the workload it fills.
    pub slot: u32,
    /// Its agent; see [`Agent::id`].
    pub agent: u32,
    /// Its state.
    pub state: TaskState,
    /// The result of its health check.
    pub health: Check,
    /// Whether it may take traffic.
    pub is_ready: bool,
    /// Whether it was asked to stop.
    pub is_stop_asked: bool,
    /// Whether a user stopped it.
    pub is_ended_by_hand: bool,
    /// Whether the memory limit killed it.
    pub is_out_of_memory: bool,
    /// Whether its agent was lost, stopped or drained, or the task was preempted. Its command is
    /// not at fault, so a retry needs no delay.
    pub is_agent_lost: bool,
    /// Whether it never ran because its ports were in use. A retry may find them in use again.
    pub is_port_taken: bool,
    /// Whether it never ran because its node could not start it, for example with a full disk. A
    /// retry goes to another node if one has capacity.
    pub is_machine_unfit: bool,
    /// Cluster time in ms since which it is in `state`.
    pub state_since: u64,
    /// Cluster time in ms since which it has been continuously healthy.
    pub healthy_since: Option<u64>,
    /// The cluster time in ms by which it should move. If it is being preempted, the kernel stops
    /// it then; if it only has a better node, it stays. Absent if it need not move.
    pub deadline: Option<u64>,
    /// Its exit status.
    pub exit_code: Option<i32>,
    /// The consecutive attempts of its slot without a task that stayed healthy, from 1 and
    /// including this one. If it [was refused](Self::is_refused), the number of consecutive
    /// refusals.
    pub attempts: u32,
}

impl Task {
    /// Whether it has neither terminated nor been asked to stop.
    #[inline]
    pub fn is_live(&self) -> bool {
        !self.state.is_terminal() && self.state != TaskState::Stopping && !self.is_stop_asked
    }

    /// Whether it is running, healthy and ready, according to its agent's last report.
    #[inline]
    pub fn is_working(&self) -> bool {
        self.state == TaskState::Running
            && self.is_ready
            && self.health == Check::Healthy
            && self.healthy_since.is_some()
    }

    /// Whether it never ran, through no fault of its command.
    #[inline]
    pub fn is_refused(&self) -> bool {
        self.is_port_taken || self.is_machine_unfit
    }
}

/// Where a task can be reached at one of its ports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// The task.
    pub task: u64,
    /// The address of its agent, as other nodes reach it.
    pub address: String,
    /// The port's name; empty if the task has no ports.
    pub name: String,
    /// The port's number; 0 if the task has no ports.
    pub port: u32,
}

/// The state of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentState {
    /// It accepts tasks.
    Ready,
    /// It gets no new tasks, and its tasks must move.
    Draining,
    /// It does not answer. Its tasks may still run, until the kernel marks them lost.
    Unreachable,
    /// It will not come back.
    Gone,
    /// A state that is newer than this SDK, by its number. The rows of its tasks are current.
    Other(u32),
}

impl AgentState {
    /// All states that this SDK knows, indexed by their number in the scheduler API.
    pub const ALL: [AgentState; 4] = [Self::Ready, Self::Draining, Self::Unreachable, Self::Gone];

    /// Whether the rows of its tasks are current.
    #[inline]
    pub fn is_reachable(self) -> bool {
        match self {
            Self::Ready | Self::Draining | Self::Other(_) => true,
            Self::Unreachable | Self::Gone => false,
        }
    }
}

/// A node that runs tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// Its ID.
    pub id: u32,
    /// Its state.
    pub state: AgentState,
    /// Cluster time in ms since which it is in `state`.
    pub since: u64,
    /// The cluster time in ms at which the kernel stops the tasks that remain in a drain.
    pub deadline: Option<u64>,
    /// Thousandths of a cpu that are free.
    pub free_cpus: u64,
    /// Bytes of memory that are free.
    pub free_memory: u64,
    /// Bytes of disk that are free.
    pub free_disk: u64,
    /// Its other resources, by name.
    pub others: BTreeMap<String, Supply>,
}

/// The amount of a resource on an agent, in thousandths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Supply {
    /// The agent's total.
    pub total: u64,
    /// The unallocated part.
    pub free: u64,
}

impl Agent {
    /// The free amount of an optional resource, such as `gpus`, in thousandths.
    pub fn free(&self, resource: &str) -> u64 {
        self.others.get(resource).map_or(0, |supply| supply.free)
    }
}

/// Capacity for `count` tasks of one demand on one agent; valid for one turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Offer {
    /// Its ID within the turn.
    pub id: u32,
    /// The key of the demand that it answers, for tests that act as the kernel.
    #[doc(hidden)]
    pub key: u64,
    /// The workload that it is for.
    pub workload: u64,
    /// The generation of the demand, which may not be the newest.
    pub generation: u64,
    /// The template that it is for.
    pub template: u32,
    /// The agent.
    pub agent: u32,
    /// The number of tasks.
    pub count: u32,
}

/// An operation of the last committed turn that was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Refusal {
    /// The group that it was in.
    pub group: u32,
    /// The task, workload or call that it named.
    pub subject: u64,
    /// The cause, as a message.
    pub reason: String,
    /// The type of the operation.
    pub wish: RefusedWish,
    /// The cause, as a code.
    pub code: RefusalCode,
    /// The slot of a launch; otherwise 0.
    pub slot: u32,
}

/// The type of a refused operation, named as in `wit/outcome.wit`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[expect(missing_docs, reason = "each function is documented in wit/")]
pub enum RefusedWish {
    /// Several operations, whose number is in the reason, or a type that is newer than this SDK.
    #[default]
    Other,
    Launch,
    Kill,
    Forget,
    SetStatus,
    SetGoodGeneration,
    Quarantine,
    Note,
    Demand,
    /// A write to the seat's state.
    Write,
    Reply,
    Send,
}

impl RefusedWish {
    /// All types, indexed by their number in the scheduler API. Any other is `Other`.
    pub const ALL: [RefusedWish; 12] = [
        Self::Other,
        Self::Launch,
        Self::Kill,
        Self::Forget,
        Self::SetStatus,
        Self::SetGoodGeneration,
        Self::Quarantine,
        Self::Note,
        Self::Demand,
        Self::Write,
        Self::Reply,
        Self::Send,
    ];
}

/// Why something was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum RefusalCode {
    /// Only the reason has the cause.
    #[default]
    Other,
    /// The launch does not match its offer, or exceeds it.
    NotOffered,
    /// It names nothing in this seat, or something that is no longer retained.
    Unknown,
    /// The workload was removed, the task has terminated, or the call is no longer pending.
    Over,
    /// The generation is quarantined.
    Quarantined,
    /// The agent cannot take the task now.
    NoPlace,
    /// It would exceed the limit of a namespace.
    NamespaceLimit,
    /// It exceeds a limit, or is malformed.
    Beyond,
}

impl RefusalCode {
    /// All codes, indexed by their number in the scheduler API. Any other is `Other`.
    pub const ALL: [RefusalCode; 8] = [
        Self::Other,
        Self::NotOffered,
        Self::Unknown,
        Self::Over,
        Self::Quarantined,
        Self::NoPlace,
        Self::NamespaceLimit,
        Self::Beyond,
    ];
}

/// A user's call of one of the framework's mutating commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Its ID, which is never reused.
    pub id: u64,
    /// The cluster time in ms at which it arrived.
    pub since: u64,
    /// The command's name.
    pub verb: String,
    /// Its arguments.
    pub arguments: Value,
    /// The caller, who may change objects in this namespace.
    pub caller: String,
}

/// A message that a task has sent over its socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// The task, which may have terminated since.
    pub task: u64,
    /// The message's number among those of its task, from 1.
    pub number: u64,
    /// Its content.
    pub body: Value,
}
