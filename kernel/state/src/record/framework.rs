//! Frameworks, their seats, and pending calls and task messages.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use kelson_model::framework::{Description, FaultCause, Limits, serves};
use kelson_model::id::{Digest, Index, TaskId, WorkloadId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::{CallAnswer, Demand, Message, RefusalRow, SeatId};
use serde::Deserialize;

use crate::object::Status;

/// How long a call waits for an answer.
pub const CALL_PATIENCE: Millis = Millis(600_000);

/// One seat.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seat {
    /// What names it.
    pub id: SeatId,
    /// The number of the last turn that counted.
    pub turn_no: u64,
    /// The index up to which that turn had seen changes.
    pub cursor: Index,
    /// What it wants offers for.
    pub demand: Arc<Vec<Demand>>,
    /// Grows with each change of the demand.
    pub demand_version: u64,
    /// When it wants a turn at the latest.
    pub wake_at: Option<ClusterTime>,
    /// The same, by wall time.
    #[serde(skip)]
    pub wake_at_wall: Option<WallTime>,
    /// Its own key-value pairs.
    pub pairs: OrdMap<String, Arc<[u8]>>,
    /// Bytes of keys and values.
    pub pairs_size: u64,
    /// The entry of that turn.
    #[serde(default)]
    pub said_at: Index,
    /// What was refused of the last turn.
    pub refusals: Arc<Vec<RefusalRow>>,
    /// What its tasks hold.
    pub used: Resources,
    /// What was asked of its scheduler, by the entries that say so: all that waits for an answer,
    /// and what was answered last.
    #[serde(skip)]
    pub calls: OrdMap<Index, Arc<Call>>,
    /// Up to which entry its scheduler has heard what is said to it.
    #[serde(skip)]
    pub heard: Index,
    /// What its tasks have said and its scheduler has not heard, by the entries that say so.
    #[serde(skip)]
    pub messages: OrdMap<Index, Arc<Vec<Message>>>,
    /// How far it has got with those of its tasks that it talks with.
    #[serde(skip)]
    pub talks: OrdMap<TaskId, Arc<Talk>>,
    /// What waits for these tasks, in bytes.
    #[serde(skip)]
    pub waiting_size: u64,
    /// Those of them for which something waits, by the entry that has added the newest of it.
    #[serde(skip)]
    pub told: OrdSet<(Index, TaskId)>,
    /// Its pairs as they were when a component was put in force that is in probation.
    #[serde(skip)]
    pub pairs_before: OrdMap<String, Arc<[u8]>>,
    /// Workloads of which its scheduler is told no specification while they have this generation.
    #[serde(skip)]
    pub skipped: OrdMap<WorkloadId, u64>,
    /// Workloads that are hidden from its scheduler because they make it fail.
    #[serde(skip)]
    pub isolated: OrdMap<WorkloadId, Arc<Isolation>>,
}

/// How a scheduler fails on one workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkloadFailure {
    /// The generation of the workload.
    pub generation: u64,
    /// The component that fails.
    pub component: Digest,
    /// The error, with its stack frames or the limit that was exceeded.
    pub error: String,
    /// Whether the leader retries it with the same component and generation.
    pub is_retried: bool,
}

/// An isolated workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Isolation {
    /// Why it is isolated.
    pub failure: WorkloadFailure,
    /// The last status from its scheduler, restored on release.
    pub status: Status,
    /// The undelivered messages of its tasks, in order, with the entries that recorded them.
    pub messages: Vector<(Index, Message)>,
}

impl Seat {
    /// The calls that wait for an answer, oldest first.
    pub fn waiting_calls(&self, now: ClusterTime) -> impl Iterator<Item = (Index, &Arc<Call>)> {
        let calls = self.calls.iter().filter(move |(_, call)| call.waits(now));
        calls.map(|(at, call)| (*at, call))
    }

    /// Whether something was said to its scheduler that it has not heard.
    pub fn is_called(&self) -> bool {
        let call = self.calls.get_max().map(|(at, _)| *at);
        let message = self.messages.get_max().map(|(at, _)| *at);
        call.max(message).is_some_and(|newest| newest > self.heard)
    }
}

/// How far a task and its scheduler have got with what they say to each other.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Talk {
    /// The number of the task's newest message that is recorded.
    pub said: u64,
    /// The number of the newest message to the task.
    pub told: u64,
    /// The newest messages to it, which it has not taken, oldest first.
    pub waiting: Vector<Arc<str>>,
    /// The entry that has added the newest of them.
    pub told_at: Index,
}

/// Something that somebody has asked of a seat's scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// One of the framework's own verbs.
    pub verb: String,
    /// JSON text; empty once it is answered.
    pub arguments: Arc<str>,
    /// Who asks.
    pub by: Principal,
    /// When they asked.
    pub since: ClusterTime,
    /// What the scheduler has answered.
    pub answer: Option<CallAnswer>,
}

impl Call {
    /// Whether it waits for an answer; after a while nobody does any more.
    pub fn waits(&self, now: ClusterTime) -> bool {
        self.answer.is_none() && now.since(self.since) < CALL_PATIENCE
    }
}

/// One framework.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Framework {
    /// Its object; a built-in one has a key and no object.
    pub key: ObjectKey,
    /// The component that is in force; absent while it could not be loaded.
    pub component: Option<Digest>,
    /// What the component says about itself.
    pub description: Option<Arc<Description>>,
    /// The namespaces it serves; empty: all.
    pub namespaces: Vec<Namespace>,
    /// What it may use.
    pub limits: Limits,
    /// Handed to the component, JSON text.
    pub config: Arc<str>,
    /// Whether it came in the box.
    pub is_built_in: bool,
    /// Why the newest component could not be loaded, and which one that was.
    pub fault: Option<(Digest, String)>,
    /// What kind of fault that is.
    #[serde(default)]
    pub cause: FaultCause,
    /// The generation of its object that has the fault, where that is known.
    #[serde(default)]
    pub fault_generation: Option<u64>,
}

impl Framework {
    /// The place of a kind in its description, with the JSON pointers of its templates.
    pub fn kind(&self, kind: &str) -> Option<(u32, &kelson_model::framework::KindDescription)> {
        let kinds = &self.description.as_ref()?.kinds;
        let place = kinds.iter().position(|described| described.kind == kind)?;
        Some((u32::try_from(place).ok()?, kinds.get(place)?))
    }

    /// Whether it serves a namespace.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        serves(
            &self.key.namespace,
            &self.namespaces,
            self.is_built_in,
            namespace,
        )
    }
}

/// What one task has said and taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskWords {
    /// Which.
    pub task: TaskId,
    /// The number of the first of these messages; the next ones have the next numbers.
    pub first: u64,
    /// The messages, JSON texts.
    pub said: Vec<String>,
    /// The number of the last message to it that it has taken; 0: none.
    pub taken: u64,
    /// The number of its last message that some kernel has recorded, as far as its agent knows:
    /// that may have been in another cluster, with whose state this one has begun.
    pub recorded: u64,
}
