//! Rows as an author sees them; `wit/tables.wit` says what each column means.

use std::collections::BTreeMap;

use serde_json::Value;

/// One object of a kind of the framework.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Workload {
    /// Names it for ever.
    pub id: u64,
    /// Grows with each change of the specification.
    pub generation: u64,
    /// The generation last declared good.
    pub good_generation: Option<u64>,
    /// The generation that must not be tried.
    pub quarantined_generation: Option<u64>,
    /// Names the content of template 0 of `generation`.
    pub template_id: u64,
    /// Names the content of template 0 of `good_generation`.
    pub good_template_id: Option<u64>,
    /// Cluster time in ms at which `generation` came to be.
    pub generation_since: u64,
    /// Place of the kind in the description's list.
    pub kind: u32,
    /// It was removed: its tasks must end. The row leaves the cluster when the last of them has.
    pub is_gone: bool,
}

/// Where a task stands; `Finished`, `Failed`, `Killed` and `Lost` are terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskState {
    /// Decided, not yet taken up by the agent.
    Staging,
    /// The agent starts the program.
    Starting,
    /// The program runs.
    Running,
    /// Asked to end; still there.
    Stopping,
    /// Ended by itself with exit status 0.
    Finished,
    /// Ended by itself otherwise, or could not be started.
    Failed,
    /// Ended because the kernel asked for it.
    Killed,
    /// Nobody knows: its agent is gone.
    Lost,
    /// A state that came after this SDK, by its number. The task has not ended.
    Other(u32),
}

impl TaskState {
    /// All states that this SDK knows, by the number under which they cross the boundary.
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

    /// Whether the task has ended for good.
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

/// What a task's health check says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Check {
    /// No probe has succeeded or failed for good yet.
    #[default]
    Unknown,
    /// It works.
    Healthy,
    /// Too many probes in a row have failed.
    Unhealthy,
}

impl Check {
    /// All answers, by the number under which they cross the boundary; any other is `Unknown`.
    pub const ALL: [Check; 3] = [Self::Unknown, Self::Healthy, Self::Unhealthy];
}

/// One running or ended unit of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Task {
    /// Names it for ever; a later task has a larger number.
    pub id: u64,
    /// Whose it is.
    pub workload: u64,
    /// The generation that it runs.
    pub generation: u64,
    /// Place of its template in the kind's list.
    pub template: u32,
    /// Names the content of its template.
    pub template_id: u64,
    /// Which slot of the workload it fills.
    pub slot: u32,
    /// Where it is; see [`Agent::id`].
    pub agent: u32,
    /// Where it stands.
    pub state: TaskState,
    /// What its health check says.
    pub health: Check,
    /// Whether it may take traffic.
    pub is_ready: bool,
    /// Whether it was asked to end.
    pub is_stop_asked: bool,
    /// Whether a person ended it.
    pub is_ended_by_hand: bool,
    /// Whether the memory limit killed it.
    pub is_out_of_memory: bool,
    /// Whether its agent was lost, ended or drained under it, or it gave way to a higher priority:
    /// no fault of the program, so a new try need not wait.
    pub is_agent_lost: bool,
    /// Whether it never ran because others had its ports: no fault of the program either, but a new
    /// try may find them taken again.
    pub is_port_taken: bool,
    /// Whether it never ran because its machine could not start it: the disk is full, for instance.
    /// A new try goes elsewhere, where there is room.
    pub is_machine_unfit: bool,
    /// Cluster time in ms since which it is in `state`.
    pub state_since: u64,
    /// Cluster time in ms since which it is healthy without a break.
    pub healthy_since: Option<u64>,
    /// Cluster time in ms until which it is to move off: others of a higher priority need its room,
    /// and the kernel ends it then; or it would stand better elsewhere, and stays. Absent: it need
    /// not go.
    pub deadline: Option<u64>,
    /// Its exit status.
    pub exit_code: Option<i32>,
    /// How often its slot was tried in a row without a task that stayed healthy, this one included;
    /// begins at 1. Where it [was refused](Self::is_refused): how often in a row that happened.
    pub attempts: u32,
}

impl Task {
    /// Whether it is there and was not asked to end.
    #[inline]
    pub fn is_live(&self) -> bool {
        !self.state.is_terminal() && self.state != TaskState::Stopping && !self.is_stop_asked
    }

    /// Whether it runs, works and may take traffic, as far as its agent has said.
    #[inline]
    pub fn is_working(&self) -> bool {
        self.state == TaskState::Running
            && self.is_ready
            && self.health == Check::Healthy
            && self.healthy_since.is_some()
    }

    /// Whether it never ran, and its program had no part in that.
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
    /// The address of its agent, as other machines know it.
    pub address: String,
    /// The port's name; empty where the task has no ports.
    pub name: String,
    /// The port's number; 0 where the task has no ports.
    pub port: u32,
}

/// Whether an agent can be counted on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AgentState {
    /// Tasks may go there.
    Ready,
    /// It is offered no more, and its tasks are to move off.
    Draining,
    /// It cannot be reached now; its tasks may still run, and the kernel says when they are lost.
    Unreachable,
    /// It will not come back.
    Gone,
    /// A state that came after this SDK, by its number. How its tasks are is what their rows say.
    Other(u32),
}

impl AgentState {
    /// All states that this SDK knows, by the number under which they cross the boundary.
    pub const ALL: [AgentState; 4] = [Self::Ready, Self::Draining, Self::Unreachable, Self::Gone];

    /// Whether what is said of its tasks is how they are now.
    #[inline]
    pub fn is_reachable(self) -> bool {
        match self {
            Self::Ready | Self::Draining | Self::Other(_) => true,
            Self::Unreachable | Self::Gone => false,
        }
    }
}

/// A machine that runs tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agent {
    /// Names it.
    pub id: u32,
    /// Whether it can be counted on.
    pub state: AgentState,
    /// Cluster time in ms since which it is in `state`.
    pub since: u64,
    /// Cluster time in ms at which the kernel ends what is left there of a drain.
    pub deadline: Option<u64>,
    /// Thousandths of a cpu that are free.
    pub free_cpus: u64,
    /// Bytes of memory that are free.
    pub free_memory: u64,
    /// Bytes of disk that are free.
    pub free_disk: u64,
    /// What else it has, by name.
    pub others: BTreeMap<String, Supply>,
}

/// How much there is of a resource on an agent, in thousandths of one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Supply {
    /// What the agent gives.
    pub total: u64,
    /// What of it is free.
    pub free: u64,
}

impl Agent {
    /// How much is free of a resource that not every agent has, such as `gpus`, in thousandths of
    /// one.
    pub fn free(&self, resource: &str) -> u64 {
        self.others.get(resource).map_or(0, |supply| supply.free)
    }
}

/// Room for `count` tasks of one demand on one agent; valid for one turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Offer {
    /// Names it within the turn.
    pub id: u32,
    /// How the treaty names the demand that it answers: for whoever plays the kernel.
    #[doc(hidden)]
    pub key: u64,
    /// The workload that it is for.
    pub workload: u64,
    /// The generation that it is for: that of the demand, so maybe not the newest.
    pub generation: u64,
    /// The template that it is for.
    pub template: u32,
    /// Where.
    pub agent: u32,
    /// For how many tasks.
    pub count: u32,
}

/// An operation of the last counted turn that was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Refusal {
    /// The group that it was in.
    pub group: u32,
    /// The task, workload or call that it named.
    pub subject: u64,
    /// Why, for people.
    pub reason: String,
    /// What was refused.
    pub wish: RefusedWish,
    /// Why, for the scheduler.
    pub code: RefusalCode,
    /// The slot of a launch; 0 of anything else.
    pub slot: u32,
}

/// What was refused, as the functions of `wit/outcome.wit` are called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
#[expect(missing_docs, reason = "each function is documented in wit/")]
pub enum RefusedWish {
    /// Several things, of which the reason tells the number, or something that came after this SDK.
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
    /// A write of the seat's own pairs.
    Write,
    Reply,
    Send,
}

impl RefusedWish {
    /// All of them, by the number under which they cross the boundary; any other is `Other`.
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
    /// The reason alone tells.
    #[default]
    Other,
    /// The launch is not what its offer is for, or one too many.
    NotOffered,
    /// It names nothing of this seat, or what is not kept any more.
    Unknown,
    /// The workload was removed, the task has ended, or the call waits no more.
    Over,
    /// The generation is quarantined.
    Quarantined,
    /// The agent cannot take the task now.
    NoPlace,
    /// A namespace would have more than its limit.
    NamespaceLimit,
    /// It is more than may be, or has no right form.
    Beyond,
}

impl RefusalCode {
    /// All codes, by the number under which they cross the boundary; any other is `Other`.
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

/// Something that somebody asks of the scheduler by a verb of its own that changes something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Names it for ever.
    pub id: u64,
    /// Cluster time in ms at which it came.
    pub since: u64,
    /// The verb.
    pub verb: String,
    /// Its arguments.
    pub arguments: Value,
    /// Who asks; they may change things in this namespace.
    pub caller: String,
}

/// Something that a task has said over its socket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Which task; it may have ended since.
    pub task: u64,
    /// The message's number among those of its task, from 1.
    pub number: u64,
    /// What it says.
    pub body: Value,
}
