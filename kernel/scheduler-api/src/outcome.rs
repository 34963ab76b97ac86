//! The output of a scheduler turn: operations, demand and state writes.

use std::collections::BTreeMap;

use kelson_model::framework::LogLevel;
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::StopReason;
use kelson_model::time::{ClusterTime, WallTime};
use serde::Deserialize;

/// The agent of a launch that does not match its offer or exceeds it. No agent has this ID, so the
/// launch is rejected with its group.
pub const NOT_OFFERED: AgentId = AgentId(0);

/// One operation of a scheduler, with its group.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Operation {
    /// Operations with the same non-zero group are atomic. Those in group 0 are independent.
    pub group: u32,
    /// The operation.
    pub op: Op,
}

/// The operations that a scheduler can request.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    /// Start a task from an offer of this turn.
    Launch {
        /// The workload.
        workload: WorkloadId,
        /// The generation to run.
        generation: u64,
        /// The template's index.
        template: u32,
        /// The slot.
        slot: u32,
        /// The agent, which the host takes from the offer. See [`NOT_OFFERED`].
        agent: AgentId,
        /// Variables that override those of the template.
        #[serde(default)]
        environment: BTreeMap<String, String>,
        /// The resources of which it takes less than the template requests, in thousandths or
        /// bytes.
        #[serde(skip)]
        resources: BTreeMap<String, u64>,
    },
    /// Stop a task.
    Kill {
        /// The task.
        task: TaskId,
        /// The reason.
        reason: StopReason,
    },
    /// Drop a terminal task.
    Forget {
        /// The task.
        task: TaskId,
    },
    /// Set a workload's status.
    SetStatus {
        /// The workload.
        workload: WorkloadId,
        /// The observed generation.
        generation: u64,
        /// Its health.
        health: Health,
        /// The state of its rollout.
        rollout: RolloutState,
        /// A one-word reason.
        reason: String,
        /// A one-sentence explanation.
        message: String,
    },
    /// Declare a generation good.
    SetGoodGeneration {
        /// The workload.
        workload: WorkloadId,
        /// The generation.
        generation: u64,
    },
    /// Mark a generation failed.
    Quarantine {
        /// The workload.
        workload: WorkloadId,
        /// The generation.
        generation: u64,
        /// Why it failed.
        reason: String,
    },
    /// Emit an event.
    Note {
        /// The workload concerned.
        workload: WorkloadId,
        /// The text.
        text: String,
    },
    /// Answer a call.
    #[serde(skip)]
    Reply {
        /// The call's ID.
        call: Index,
        /// The answer.
        answer: CallAnswer,
    },
    /// Send a message to a task.
    #[serde(skip)]
    Send {
        /// The recipient.
        task: TaskId,
        /// JSON text.
        body: String,
    },
}

/// A scheduler's answer to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallAnswer {
    /// Whether the call succeeded.
    pub is_done: bool,
    /// The JSON result, or an error message.
    pub text: String,
}

/// How a demand wants its tasks placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Placement {
    /// Over as many agents as possible. For a workload of 100 tasks or more, each agent takes 2% of
    /// them at a time.
    #[default]
    Spread,
    /// On as few agents as possible.
    Pack,
}

/// A scheduler's request for offers. The template determines the size of each task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Demand {
    /// An ID chosen by the scheduler.
    pub key: u64,
    /// The workload.
    pub workload: WorkloadId,
    /// The generation.
    pub generation: u64,
    /// The template's index.
    pub template: u32,
    /// The number of tasks.
    pub count: u32,
    /// Spread or pack.
    pub placement: Placement,
    /// Higher first within the seat.
    pub priority: i32,
    /// The only eligible agent; `None` means any.
    #[serde(default)]
    pub agent: Option<AgentId>,
    /// The number of agents to choose from, even if its tasks need fewer; 0 accepts the allocator's
    /// choice.
    #[serde(default)]
    pub choices: u32,
    /// Present for a gang. Otherwise each task starts as soon as it fits.
    #[serde(skip)]
    pub together: Option<GangSpec>,
    /// Whether it opts out of preempting other tasks.
    #[serde(skip)]
    pub spares_others: bool,
}

impl Demand {
    /// How many of its tasks must fit simultaneously.
    pub fn min_count(&self) -> u32 {
        let min = self.together.map_or(1, |together| together.min);
        min.min(self.count).max(1)
    }
}

/// The settings of a gang: tasks that start together or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GangSpec {
    /// How many must fit simultaneously, capped by the demand's count.
    pub min: u32,
    /// Until when capacity may be held for them.
    pub until: ClusterTime,
}

/// A write to the seat's own pairs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct StateWrite {
    /// As in [`Operation`].
    pub group: u32,
    /// 1 to 256 bytes.
    pub key: String,
    /// The new value; `None` deletes the key.
    pub value: Option<Vec<u8>>,
}

/// The output of a turn that was not aborted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TurnOutcome {
    /// In the order requested.
    pub operations: Vec<Operation>,
    /// In order.
    pub writes: Vec<StateWrite>,
    /// The complete new demand; `None` leaves it unchanged.
    pub demand: Option<Vec<Demand>>,
    /// Demand rows to replace, remove (`count` 0) or add, applied after `demand`.
    pub demand_changes: Vec<Demand>,
    /// The latest time for the next turn.
    pub wake_at: Option<ClusterTime>,
    /// Like `wake_at`, in wall time.
    pub wake_at_wall: Option<WallTime>,
    /// The scheduler's log lines.
    pub log: Vec<(LogLevel, String)>,
    /// Fuel that was used; the same for the same input.
    pub fuel: u64,
    /// Whether the output exceeded a turn's limits and was truncated.
    pub is_full: bool,
}
