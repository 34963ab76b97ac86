//! The requests that clients submit to the kernel, and its responses.
//!
//! They are JSON over both gRPC and HTTP, and the kernel turns each into one command.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::code::ToldCode;
use crate::drift::DriftItem;
use crate::id::{AgentId, Digest, Index, Revision, TaskId, VolumeId};
use crate::object::{DesiredObject, Health, Namespace, ObjectKey, Sync};
use crate::outlook::Outlook;
use crate::overrides::SetOverride;
use crate::principal::Principal;
use crate::quantity::Millis;
use crate::source::{Fault, Held, Kept};
use crate::time::ClusterTime;

/// A request with its principal, and the (client, sequence) pair that deduplicates retries.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Submission {
    /// A random ID chosen by the client, at most 64 bytes.
    pub client: String,
    /// Counts up with each request of the client, from 1.
    pub sequence: u64,
    /// The client's start time, which a member issued before its first request.
    pub since: ClusterTime,
    /// The caller.
    pub principal: Principal,
    /// The request.
    pub request: Request,
}

impl Submission {
    /// Maximum number of in-flight requests per client. That many responses are cached, and the
    /// requests may arrive in any order.
    pub const WINDOW: u64 = 64;
}

/// The handshake that a client receives before its first request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Beginning {
    /// The cluster.
    pub cluster: String,
    /// Sent with each submission, to distinguish an expired client from a new one.
    pub since: ClusterTime,
}

/// A request that changes the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(
    clippy::large_enum_variant,
    reason = "requests are few and short-lived"
)]
pub enum Request {
    /// Stages one part of a revision's objects, without affecting running workloads.
    Stage(Stage),
    /// Switches to a staged revision: objects, inventory and revision change atomically.
    Accept(Accept),
    /// Reports the reconciler's view of its source.
    ReportSource(SourceReport),
    /// Replaces the open drift items of a source and adds healed ones.
    RecordDrift(DriftReportUpdate),
    /// Changes one field of an object manually.
    SetField(SetField),
    /// Stops one task manually.
    StopTask(StopTask),
    /// Releases one hold of a revision.
    Confirm(Confirm),
    /// Sets the weight of a namespace.
    SetNamespace(SetNamespace),
    /// Drains an agent.
    DrainAgent(DrainAgent),
    /// Stops scheduling on an agent without moving its tasks.
    CordonAgent(CordonAgent),
    /// Allows scheduling on an agent again.
    ResumeAgent(ResumeAgent),
    /// Marks an agent as permanently lost.
    DeclareGone(DeclareGone),
    /// Sets how many agents may be lost at once.
    SetLossLimit(SetLossLimit),
    /// Removes the agent loss limit.
    ResetLossLimit(ResetLossLimit),
    /// Ends the wait for agents that a restored cluster does not know.
    FinishRestore(FinishRestore),
    /// Sets the range of virtual IPs.
    SetVirtualIpRange(SetVirtualIpRange),
    /// Asks schedulers to move tasks voluntarily.
    MoveTasks(MoveTasks),
    /// Deletes a volume and its data.
    DeleteVolume(DeleteVolume),
    /// Moves or restores volumes.
    ChangeVolumes(crate::volume_transfer::ChangeVolumes),
    /// Sends a command to a framework's scheduler.
    CallFramework(CallFramework),
    /// Hides a workload's specification from its scheduler, or reveals it again.
    SkipWorkload(SkipWorkload),
    /// Replaces the tasks of a workload without changing its specification.
    RestartWorkload(RestartWorkload),
    /// Returns a workload to an earlier generation.
    UndoRollout(crate::rollback::UndoRollout),
    /// Accepts a lost, replaced or new repository of backups.
    AcceptRepository(crate::backup_store::AcceptRepository),
    /// Starts a backup.
    CreateBackup(crate::backup_status::CreateBackup),
    /// Starts a restore test.
    TestBackup(crate::backup_test::TestBackup),
    /// Sets or lifts a suspension, pin, promotion or approval.
    SetOverride(SetOverride),
    /// Records the health of a revision.
    RecordFate(RecordFate),
    /// Requests an immediate fetch of a source.
    AskFetch(AskFetch),
    /// Declares a source manually.
    DeclareSource(DeclareSource),
    /// Removes an object that no source owns.
    RemoveObject(RemoveObject),
}

/// Records the health of a source's applied revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RecordFate {
    /// The source's name.
    pub source: String,
    /// The revision. If another one is applied, nothing is recorded.
    pub revision: Revision,
    /// The worst health of its objects.
    pub health: Health,
    /// A message that names that object.
    pub message: String,
    /// That object, if it is degraded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectKey>,
}

/// Asks the leader to fetch a source's repository now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AskFetch {
    /// The source's name.
    pub source: String,
}

/// Creates or updates a manually declared source.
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

/// Removes an orphan, or a manually declared source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RemoveObject {
    /// The object.
    pub object: ObjectKey,
}

/// Hides a specification that crashes its scheduler from it, until the specification changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SkipWorkload {
    /// The workload.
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
    /// Objects whose manifests were removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prune: Vec<ObjectKey>,
}

impl Stage {
    /// Maximum number of objects that one revision may set, and separately may prune.
    pub const MAX_OBJECTS: usize = 200_000;
}

/// Switches to a staged revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Accept {
    /// The source's name.
    pub source: String,
    /// The revision.
    pub revision: Revision,
    /// The revision that the plan was made against. The switch is rejected if another is applied.
    pub previous: Option<Revision>,
    /// How many parts were staged.
    pub parts: u32,
    /// Objects to prune, in addition to the staged ones.
    pub prune: Vec<ObjectKey>,
    /// How many staged objects there are in all, to detect a lost part.
    pub objects: u32,
    /// The number of objects staged for pruning.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub going: u32,
    /// The digests of the released holds that the plan relies on. The switch is rejected if one has
    /// expired.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub released: Vec<Digest>,
    /// A digest of the manual changes that the plan saw in the objects that it sets or prunes; see
    /// [`crate::drift::manual_changes_digest`]. The switch is rejected if it differs, so that no
    /// unreported change is overwritten. Absent: not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hands: Option<Digest>,
    /// What [`crate::source::SourceRecord::consent`] is afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consent: Option<Digest>,
    /// The number of pruned objects that other sources are expected to adopt. The switch is
    /// rejected if they now declare fewer.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub transfers: u32,
    /// What remains of the release afterwards. Absent: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfinished: Option<Unfinished>,
}

/// What remains of a release after an [`Accept`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Unfinished {
    /// See [`crate::source::SourceRecord::unfinished`].
    pub revisions: Vec<Revision>,
    /// How many of the last staged objects get only the permissions that earlier steps need. They
    /// keep their revision, because their own change is still to come.
    pub widened: u32,
}

/// The reconciler's view of its source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SourceReport {
    /// The source's name.
    pub source: String,
    /// The tracked branch.
    pub branch: String,
    /// The newest revision.
    pub observed: Option<Revision>,
    /// The reconciler's verdict; the kernel adds what it knows (rolled back objects).
    pub sync: Sync,
    /// The hold, from clients that support only one.
    #[serde(default)]
    pub held: Option<Held>,
    /// Why `observed`, or a part of it, is not applied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Held>,
    /// What is wrong with `observed`.
    pub errors: Vec<Fault>,
    /// The time window in which the prune guard counts deletions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_window: Option<Millis>,
    /// The changes in `observed` that the plan skips or defers; may be truncated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kept: Vec<Kept>,
    /// The number of objects that wait for a framework and are omitted from `kept`.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub waiting_more: u32,
    /// The author of `observed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_by: Option<String>,
    /// The author of the applied revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_by: Option<String>,
    /// What ending its overrides would do.
    #[serde(default, skip_serializing_if = "Outlook::is_empty")]
    pub outlook: Outlook,
}

/// The drift of one source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DriftReportUpdate {
    /// The source's name.
    pub source: String,
    /// All open items, and those that have just healed.
    pub items: Vec<DriftItem>,
    /// Whether `items` has only the changed items, so that others are retained.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_delta: bool,
}

/// Changes one field of an object manually.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetField {
    /// The object.
    pub object: ObjectKey,
    /// A JSON pointer, `/spec/instances`.
    pub path: String,
    /// The new value; null removes the field. Null at `/spec` reverts all manual changes.
    pub value: Value,
}

impl SetField {
    /// Whether it reverts the object to the specification accepted from git.
    pub fn is_revert(&self) -> bool {
        self.path == "/spec" && self.value.is_null()
    }
}

/// Stops one task manually.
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
    /// The hold's reason, or its digest, which stops matching if the hold's subject changes. Empty:
    /// the only hold.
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

/// Stops offering an agent, and has schedulers move its tasks at their own pace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DrainAgent {
    /// The agent.
    pub agent: AgentId,
    /// The reason to record.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// The time after which remaining tasks are stopped; absent to wait indefinitely.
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

/// Allows scheduling on an agent again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResumeAgent {
    /// The agent.
    pub agent: AgentId,
}

/// Marks an agent as permanently lost. Its tasks are lost immediately.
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

/// Sets the share of agents that may be lost at once before automatic replacement stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SetLossLimit {
    /// 0 to 100; one agent may always be lost.
    pub percent: u32,
}

/// Removes the agent loss limit, so that a mass failure is healed at a limited rate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetLossLimit {}

/// Asks schedulers to move tasks at their own pace. Tasks that cannot move, such as those with
/// volumes, are skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MoveTasks {
    /// The tasks. Only the first [`MoveTasks::MAX_TASKS`] count.
    pub tasks: Vec<TaskId>,
}

impl MoveTasks {
    /// Maximum number of tasks per request.
    pub const MAX_TASKS: usize = 200;
}

/// Deletes a volume and its data, so that its slot restarts empty. A task that uses it is stopped
/// first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DeleteVolume {
    /// The volume.
    pub volume: VolumeId,
    /// Whether to delete it even if an object owns it.
    #[serde(default)]
    pub owned: bool,
}

/// Sends a possibly mutating command to a framework's scheduler. The request completes once the
/// call is recorded, and the returned log index identifies its response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CallFramework {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace.
    pub namespace: Namespace,
    /// A command that the framework defines.
    pub verb: String,
    /// Any JSON.
    #[serde(default)]
    pub arguments: Value,
}

/// The result of a framework call, GET /v1/frameworks/call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CallReport {
    /// Whether it still waits for an answer.
    pub is_waiting: bool,
    /// Any JSON; null while it waits.
    pub answer: Value,
}

/// The result of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Answer {
    /// The request was applied.
    Done {
        /// The log entry that applied it.
        index: Index,
        /// The resulting generation, if an object changed.
        generation: Option<u64>,
    },
    /// The request was rejected, and nothing has changed.
    Refused(Refusal),
}

/// Why a request was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[error("{code}: {message}")]
pub struct Refusal {
    /// The error code, which `kelson explain` describes.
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
