//! Requests: what a client may ask of the kernel, and what it answers.
//!
//! They travel as JSON, over gRPC and over HTTP alike; the kernel turns each into one command.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::code::ToldCode;
use crate::drift::DriftItem;
use crate::id::{AgentId, Digest, Index, Revision, TaskId, VolumeId};
use crate::object::{DesiredObject, Health, Namespace, ObjectKey, Sync};
use crate::overrides::SetOverride;
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::source::{Fault, Held, Kept};
use crate::time::ClusterTime;

/// A request with who asks, and the (client, sequence) by which a repeated one is carried out once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Submission {
    /// A random name of the client's own, at most 64 bytes.
    pub client: String,
    /// Counts up with each request of the client, from 1.
    pub sequence: u64,
    /// When the client began, as a member told it before its first request.
    pub since: ClusterTime,
    /// Who asks.
    pub principal: Principal,
    /// What is asked.
    pub request: Request,
}

impl Submission {
    /// How many requests of one client may be under way at once: answers of as many are kept, and
    /// they may come in any order.
    pub const WINDOW: u64 = 64;
}

/// What a client is told before its first request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Beginning {
    /// The cluster.
    pub cluster: String,
    /// Goes into each submission of the client; by it a client that was forgotten is told apart
    /// from one that never asked.
    pub since: ClusterTime,
}

/// What may be asked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Request {
    /// Lays one part of a revision's objects beside the state; changes nothing that runs.
    Stage(Stage),
    /// Flips to the staged objects of a revision: objects, inventory and revision in one step.
    Accept(Accept),
    /// Says what the reconciler sees of its source.
    ReportSource(SourceReport),
    /// Replaces the open drift items of a source and adds healed ones.
    RecordDrift(DriftReportUpdate),
    /// Changes one field of an object by hand.
    SetField(SetField),
    /// Ends one task by hand.
    StopTask(StopTask),
    /// Releases one hold of a revision.
    Confirm(Confirm),
    /// Sets the weight of a namespace.
    SetNamespace(SetNamespace),
    /// Lets the tasks of an agent move off.
    DrainAgent(DrainAgent),
    /// Stops scheduling on an agent without moving its tasks.
    CordonAgent(CordonAgent),
    /// Lets tasks go to an agent again.
    ResumeAgent(ResumeAgent),
    /// Says that an agent will not come back.
    DeclareGone(DeclareGone),
    /// Sets how many agents may be lost at once.
    SetLossLimit(SetLossLimit),
    /// Ends the wait for agents that a restored cluster does not know.
    FinishRestore(FinishRestore),
    /// Sets the range of virtual IPs.
    SetVirtualIpRange(SetVirtualIpRange),
    /// Lets tasks go elsewhere that might stay.
    MoveTasks(MoveTasks),
    /// Gives a volume up, with all that is in it.
    DeleteVolume(DeleteVolume),
    /// Asks a framework's scheduler for something.
    CallFramework(CallFramework),
    /// Keeps a workload's specification from its scheduler, or shows it again.
    SkipWorkload(SkipWorkload),
    /// Replaces the tasks of a workload without changing its specification.
    RestartWorkload(RestartWorkload),
    /// Suspends, pins, promotes or approves; or ends that.
    SetOverride(SetOverride),
    /// Says how a revision has turned out.
    RecordFate(RecordFate),
    /// Has the repository of a source looked at now.
    AskFetch(AskFetch),
    /// Declares a source by hand.
    DeclareSource(DeclareSource),
    /// Removes an object that no source has.
    RemoveObject(RemoveObject),
}

/// Says how the applied revision of a source has turned out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecordFate {
    /// The source's name.
    pub source: String,
    /// The revision; where another one is applied, nothing is recorded.
    pub revision: Revision,
    /// The worst of its objects.
    pub health: Health,
    /// Which object that is, in a sentence.
    pub message: String,
}

/// Has the repository of a source looked at now, by whichever member leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AskFetch {
    /// The source's name.
    pub source: String,
}

/// Declares a source by hand, or changes one that was.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclareSource {
    /// A Source, normalised.
    pub object: DesiredObject,
}

/// Replaces the tasks of a workload, following its update policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RestartWorkload {
    /// The workload.
    pub object: ObjectKey,
}

/// Removes an orphan, or a source that was declared by hand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoveObject {
    /// Which.
    pub object: ObjectKey,
}

/// Keeps the specification of a workload from its scheduler, which fails over it, until it changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SkipWorkload {
    /// Which.
    pub object: ObjectKey,
    /// Whether it is skipped from now on.
    pub skips: bool,
}

/// One part of a revision's objects; small enough for one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Stage {
    /// The source's name.
    pub source: String,
    /// The revision.
    pub revision: Revision,
    /// Begins at 0. Part 0 drops whatever was staged for this source before.
    pub part: u32,
    /// The objects that are new or changed; unchanged ones need not be staged.
    pub objects: Vec<DesiredObject>,
    /// Objects that no manifest wants any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prune: Vec<ObjectKey>,
}

impl Stage {
    /// Most objects that one revision may set, and most that it may take away.
    pub const MAX_OBJECTS: usize = 200_000;
}

/// Flips to a staged revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Accept {
    /// The source's name.
    pub source: String,
    /// The revision.
    pub revision: Revision,
    /// The revision that the plan was made against; another one in the state refuses the flip.
    pub previous: Option<Revision>,
    /// How many parts were staged.
    pub parts: u32,
    /// Objects that no manifest wants any more, beside those that were staged.
    pub prune: Vec<ObjectKey>,
    /// How many staged objects there are in all, to detect a lost part.
    pub objects: u32,
    /// How many objects were staged to go.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub going: u32,
    /// The holds that a person has released and that the plan relies on, by their digests; one that
    /// has expired refuses the flip.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Digest>,
    /// Names what the plan saw changed by hand of what it sets and takes away, see
    /// [`crate::drift::hands`];
    /// where the state has another, the flip is refused, so that nothing is overwritten that
    /// nobody has told of. Absent: nobody looks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hands: Option<Digest>,
    /// What [`crate::source::SourceRecord::consent`] is afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Digest>,
    /// How many of the objects that go are meant to go over to other sources; where fewer are
    /// wanted there by now, the flip is refused.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub transfers: u32,
}

/// What the reconciler sees of its source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SourceReport {
    /// The source's name.
    pub source: String,
    /// The branch that is followed.
    pub branch: String,
    /// The newest revision.
    pub observed: Option<Revision>,
    /// The reconciler's verdict; the kernel adds what it knows (rolled back objects).
    pub sync: Sync,
    /// The only hold, from clients that know of one.
    #[serde(default)]
    pub held: Option<Held>,
    /// Why `observed`, or a part of it, is not applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Held>,
    /// What is wrong with `observed`.
    pub errors: Vec<Fault>,
    /// Over which time the prune guard counts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_window: Option<Millis>,
    /// What the plan for `observed` leaves as it is; of very many, the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Kept>,
    /// How many objects wait for a framework beside those in `kept`.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub waiting_more: u32,
    /// Who made `observed`, as git says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_by: Option<String>,
    /// Who made the revision that is applied, as git says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_by: Option<String>,
}

/// The drift of one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DriftReportUpdate {
    /// The source's name.
    pub source: String,
    /// All open items, and those that have just healed.
    pub items: Vec<DriftItem>,
    /// Whether these are only the items that are news: what is known of others stays.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_delta: bool,
}

/// Changes one field of an object by hand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetField {
    /// The object.
    pub object: ObjectKey,
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// The new value; null removes. At `/spec` itself it removes all that was set by hand.
    pub value: Value,
}

impl SetField {
    /// Whether it puts the object back to what was accepted from git.
    pub fn is_revert(&self) -> bool {
        self.path == "/spec" && self.value.is_null()
    }
}

/// Ends one task by hand.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StopTask {
    /// The task.
    pub task: TaskId,
}

/// Releases one hold of a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Confirm {
    /// The source's name; empty: the source that holds this revision.
    #[serde(default)]
    pub source: String,
    /// The revision, or at least seven of its first digits.
    pub revision: String,
    /// Which hold: its reason, or its digest, which no longer fits once the hold is about something
    /// else. Empty: the only one.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hold: String,
}

/// Sets the weight of a namespace in fair share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetNamespace {
    /// The namespace.
    pub namespace: Namespace,
    /// 1 to 1,000,000; a namespace without one weighs 1.
    pub weight: u32,
}

/// Lets the tasks of an agent move off, at the pace that their schedulers keep; it is offered no
/// more.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DrainAgent {
    /// The agent.
    pub agent: AgentId,
    /// Why, for people.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// After which what is left there is ended; absent: it is waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Millis>,
}

/// Stops scheduling on an agent without moving its tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CordonAgent {
    /// The agent.
    pub agent: AgentId,
    /// The reason to record.
    #[serde(default)]
    pub reason: String,
}

/// Lets tasks go to an agent again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResumeAgent {
    /// The agent.
    pub agent: AgentId,
}

/// Says that an agent will not come back: its tasks are lost at once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeclareGone {
    /// The agent, which cannot be reached.
    pub agent: AgentId,
}

/// Sets the range of virtual IPs. Services with an address outside it get a new one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetVirtualIpRange {
    /// The new range.
    pub range: crate::address_range::AddressRange,
}

/// Declares that every agent added after the restored snapshot has rejoined or is down.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct FinishRestore {
    /// The workload to release, or all of them if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectKey>,
}

/// Sets how large a share of all agents may be lost at once before nothing there is replaced by
/// itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetLossLimit {
    /// 0 to 100; one agent may always be lost.
    pub percent: u32,
}

/// Lets tasks go elsewhere that might stay, at the pace that their schedulers keep. Those that
/// cannot move, as what has a volume, are left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MoveTasks {
    /// Which; of more than [`MoveTasks::MOST`] the first.
    pub tasks: Vec<TaskId>,
}

impl MoveTasks {
    /// Tasks of one request, at most.
    pub const MOST: usize = 200;
}

/// Gives a volume up: what is in it is deleted, and its slot begins anew. A task that has it ends
/// first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeleteVolume {
    /// The volume.
    pub volume: VolumeId,
    /// Also where an object has it; otherwise it is refused then.
    #[serde(default)]
    pub owned: bool,
}

/// Asks a framework's scheduler for something that may change something. The request is done once
/// the call is recorded; its answer is read under the index that is told then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CallFramework {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace.
    pub namespace: Namespace,
    /// One of the framework's own verbs.
    pub verb: String,
    /// Any JSON.
    #[serde(default)]
    pub arguments: Value,
}

/// What became of a call of a framework, GET /v1/frameworks/call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CallReport {
    /// Whether it still waits for an answer.
    pub is_waiting: bool,
    /// Any JSON; null while it waits.
    pub answer: Value,
}

/// What became of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Answer {
    /// It is done, as of this state.
    Done {
        /// The log entry that did it.
        index: Index,
        /// The generation that came of it, where an object changed.
        generation: Option<u64>,
    },
    /// It is not, and nothing has changed.
    Refused(Refusal),
}

/// Why a request was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[error("{code}: {message}")]
pub struct Refusal {
    /// What kind of thing is wrong; has a page under docs/errors.
    pub code: ToldCode,
    /// What is wrong.
    pub message: String,
    /// What to do about it.
    pub hint: String,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

fn is_false(flag: &bool) -> bool {
    !flag
}
