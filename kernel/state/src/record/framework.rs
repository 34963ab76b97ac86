//! Frameworks, their seats, and pending calls and task messages.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use kelson_model::framework::{Description, FrameworkFailureCause, Limits, serves};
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
pub const CALL_TIMEOUT: Millis = Millis(600_000);

/// One seat.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seat {
    /// Its framework and namespace.
    pub id: SeatId,
    /// The number of the last committed turn.
    pub turn_no: u64,
    /// The index up to which that turn had seen changes.
    pub cursor: Index,
    /// The tasks for which it requests offers.
    pub demand: Arc<Vec<Demand>>,
    /// Increases with each change of the demand.
    pub demand_version: u64,
    /// The latest time for its next turn.
    pub wake_at: Option<ClusterTime>,
    /// Like `wake_at`, in wall time.
    #[serde(skip)]
    pub wake_at_wall: Option<WallTime>,
    /// Its own key-value pairs.
    pub pairs: OrdMap<String, Arc<[u8]>>,
    /// Bytes of keys and values.
    pub pairs_size: u64,
    /// The entry of the last committed turn.
    #[serde(default)]
    pub said_at: Index,
    /// The rejected operations of the last turn.
    pub refusals: Arc<Vec<RefusalRow>>,
    /// The resources that its tasks use.
    pub used: Resources,
    /// Calls to its scheduler, by entry: all pending ones and the most recently answered.
    #[serde(skip)]
    pub calls: OrdMap<Index, Arc<Call>>,
    /// The entry up to which calls and messages were delivered to its scheduler.
    #[serde(skip)]
    pub heard: Index,
    /// Task messages not yet delivered to its scheduler, by entry.
    #[serde(skip)]
    pub messages: OrdMap<Index, Arc<Vec<Message>>>,
    /// The mailboxes of the tasks with which it exchanges messages.
    #[serde(skip)]
    pub mailboxes: OrdMap<TaskId, Arc<TaskMailbox>>,
    /// The total size of the messages queued for those tasks.
    #[serde(skip)]
    pub waiting_size: u64,
    /// The tasks with queued messages, ordered by the entry that added the newest.
    #[serde(skip)]
    pub recipients: OrdSet<(Index, TaskId)>,
    /// Its pairs from before the component on probation was activated.
    #[serde(skip)]
    pub pairs_before: OrdMap<String, Arc<[u8]>>,
    /// Workloads whose specification is withheld from its scheduler while they have this
    /// generation.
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
    pub fn pending_calls(&self, now: ClusterTime) -> impl Iterator<Item = (Index, &Arc<Call>)> {
        let calls = self
            .calls
            .iter()
            .filter(move |(_, call)| call.is_pending(now));
        calls.map(|(at, call)| (*at, call))
    }

    /// Whether it has calls or messages that its scheduler has not received.
    pub fn has_undelivered(&self) -> bool {
        let call = self.calls.get_max().map(|(at, _)| *at);
        let message = self.messages.get_max().map(|(at, _)| *at);
        call.max(message).is_some_and(|newest| newest > self.heard)
    }
}

/// The delivery state of the messages between a task and its scheduler.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TaskMailbox {
    /// The number of the newest recorded message from the task.
    pub last_received: u64,
    /// The number of the newest message to the task.
    pub last_sent: u64,
    /// The unacknowledged messages to the task, oldest first.
    pub waiting: Vector<Arc<str>>,
    /// The entry that has added the newest of them.
    pub sent_at: Index,
}

/// A call to a seat's scheduler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// A command that the framework defines.
    pub verb: String,
    /// JSON text; empty once it is answered.
    pub arguments: Arc<str>,
    /// The caller.
    pub by: Principal,
    /// When it was made.
    pub since: ClusterTime,
    /// The scheduler's answer.
    pub answer: Option<CallAnswer>,
}

impl Call {
    /// Whether it is unanswered and has not timed out.
    pub fn is_pending(&self, now: ClusterTime) -> bool {
        self.answer.is_none() && now.since(self.since) < CALL_TIMEOUT
    }
}

/// One framework.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Framework {
    /// Its object; a built-in one has a key and no object.
    pub key: ObjectKey,
    /// The active component; `None` until one has loaded.
    pub component: Option<Digest>,
    /// The component's self-description.
    pub description: Option<Arc<Description>>,
    /// The namespaces it serves; empty: all.
    pub namespaces: Vec<Namespace>,
    /// Its resource limits.
    pub limits: Limits,
    /// The JSON configuration passed to the component.
    pub config: Arc<str>,
    /// Whether it is built in.
    pub is_built_in: bool,
    /// The newest component that failed, with the error.
    pub fault: Option<(Digest, String)>,
    /// The category of that failure.
    #[serde(default)]
    pub cause: FrameworkFailureCause,
    /// The object generation that failed, if known.
    #[serde(default)]
    pub fault_generation: Option<u64>,
}

impl Framework {
    /// The index and description of a kind.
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

/// The messages and acknowledgement from one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskMessageUpdate {
    /// The task.
    pub task: TaskId,
    /// The number of the first message. The rest are consecutive.
    pub first: u64,
    /// The messages, as JSON.
    pub messages: Vec<String>,
    /// The number of the last message that the task has consumed; 0 if none.
    pub acknowledged: u64,
    /// The number of its last message that its agent knows to be recorded, possibly by the cluster
    /// from which this one was restored.
    pub recorded: u64,
}
