//! The output of a scheduler turn: operations, demand and state writes.

use std::collections::BTreeMap;

use kelson_model::framework::LogLevel;
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::task::StopReason;
use kelson_model::time::{ClusterTime, WallTime};
use serde::Deserialize;

/// Where a launch goes that is not what its offer was cut for, or more than that: to no agent, so
/// that it is refused with its group.
pub const NOT_OFFERED: AgentId = AgentId(0);

/// One wish of a scheduler for a change, with its group.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Operation {
    /// 0: on its own; any other: accepted or refused with the rest of the group.
    pub group: u32,
    /// What is wished.
    pub op: Op,
}

/// What a scheduler may wish for.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Op {
    /// Start a task from an offer of this turn.
    Launch {
        /// Whose.
        workload: WorkloadId,
        /// What it runs.
        generation: u64,
        /// Which template.
        template: u32,
        /// Which slot.
        slot: u32,
        /// Where; the host has looked it up from the offer. See [`NOT_OFFERED`].
        agent: AgentId,
        /// Variables that go over those of the template.
        #[serde(default)]
        environment: BTreeMap<String, String>,
        /// How much it takes of these resources, thousandths of one or bytes, where that is less
        /// than the template asks for.
        #[serde(skip)]
        resources: BTreeMap<String, u64>,
    },
    /// End a task.
    Kill {
        /// Which.
        task: TaskId,
        /// Why.
        reason: StopReason,
    },
    /// Drop a terminal task.
    Forget {
        /// Which.
        task: TaskId,
    },
    /// Say how a workload does.
    SetStatus {
        /// Which.
        workload: WorkloadId,
        /// The generation it is about.
        generation: u64,
        /// How well.
        health: Health,
        /// Where its rollout stands.
        rollout: RolloutState,
        /// One word.
        reason: String,
        /// One sentence.
        message: String,
    },
    /// Declare a generation good.
    SetGoodGeneration {
        /// Which.
        workload: WorkloadId,
        /// The generation.
        generation: u64,
    },
    /// Give a generation up.
    Quarantine {
        /// Which.
        workload: WorkloadId,
        /// The generation.
        generation: u64,
        /// Why.
        reason: String,
    },
    /// An event for people.
    Note {
        /// About which workload.
        workload: WorkloadId,
        /// The text.
        text: String,
    },
    /// Answer a call.
    #[serde(skip)]
    Reply {
        /// Which.
        call: Index,
        /// The answer.
        answer: CallAnswer,
    },
    /// Say something to a task.
    #[serde(skip)]
    Send {
        /// Which.
        task: TaskId,
        /// JSON text.
        body: String,
    },
}

/// What a scheduler answers to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallAnswer {
    /// Whether it does what was asked for.
    pub is_done: bool,
    /// JSON text; where it does not, why, for people.
    pub text: String,
}

/// How a demand wants its tasks placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Placement {
    /// Over as many agents as possible; of a workload with a hundred tasks or more, each agent
    /// takes a fiftieth at once.
    #[default]
    Spread,
    /// On as few agents as possible.
    Pack,
}

/// What a scheduler says that it wants offers for; the shape is the template's.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
pub struct Demand {
    /// The scheduler's own name for it.
    pub key: u64,
    /// For which workload.
    pub workload: WorkloadId,
    /// Of which generation.
    pub generation: u64,
    /// From which template.
    pub template: u32,
    /// For how many tasks.
    pub count: u32,
    /// Spread or pack.
    pub placement: Placement,
    /// Higher first within the seat.
    pub priority: i32,
    /// The only agent that will do; absent: any.
    #[serde(default)]
    pub agent: Option<AgentId>,
    /// Among how many agents its scheduler wants to choose, though its tasks need fewer; 0: it
    /// takes what comes.
    #[serde(default)]
    pub choices: u32,
    /// Whether its tasks start together or not at all; absent: each starts when it has a place.
    #[serde(skip)]
    pub together: Option<Together>,
    /// Whether nobody is to give way to its tasks.
    #[serde(skip)]
    pub spares_others: bool,
}

impl Demand {
    /// How many of its tasks must have a place at once.
    pub fn least(&self) -> u32 {
        let min = self.together.map_or(1, |together| together.min);
        min.min(self.count).max(1)
    }
}

/// Tasks that start together or not at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Together {
    /// How many must have a place at once; where fewer are wanted, all.
    pub min: u32,
    /// Until when room may be held back for them.
    pub until: ClusterTime,
}

/// A write to the seat's own pairs.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct StateWrite {
    /// As in [`Operation`].
    pub group: u32,
    /// 1 to 256 bytes.
    pub key: String,
    /// Absent: the pair goes.
    pub value: Option<Vec<u8>>,
}

/// What a turn that counts wants.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TurnOutcome {
    /// In the order in which they were asked for.
    pub operations: Vec<Operation>,
    /// In order.
    pub writes: Vec<StateWrite>,
    /// Absent: the demand stays as it was.
    pub demand: Option<Vec<Demand>>,
    /// Rows of demand that replace, end (`count` 0) or join the others, after `demand`.
    pub demand_changes: Vec<Demand>,
    /// The next turn at the latest.
    pub wake_at: Option<ClusterTime>,
    /// The same, by wall time.
    pub wake_at_wall: Option<WallTime>,
    /// Lines for the author.
    pub log: Vec<(LogLevel, String)>,
    /// Fuel that was used; the same for the same input.
    pub fuel: u64,
    /// Whether it said more than a turn may, so that this is a part of it.
    pub is_full: bool,
}
