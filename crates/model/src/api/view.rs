//! The API's views of objects, agents, frameworks and events. The kernel and its clients share one
//! type for each.
//!
//! Readers ignore unknown fields, since a newer kernel may add some.

mod command_results;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::command_results::{
    ConfirmResult, InitResult, SetChange, SetResult, StopResult, VersionInfo, WaitResult,
};
use crate::agent::{AgentState, PortRange};
use crate::drift::ManualChanges;
use crate::framework::{Description, FrameworkFailureCause, KindDescription, Limits, LogLevel};
use crate::id::{Digest, Index, Revision};
use crate::namespace::{Amounts, Reservation};
use crate::object::{Health, Lifecycle, Namespace, ObjectKey, Origin, Sync};
use crate::principal::Principal;
use crate::priority::Priority;
use crate::quantity::Bytes;
use crate::report::{API_VERSION, LoopReport, LoopState, ObjectStatus, Rollout, TaskCounts};
use crate::request::Refusal;
use crate::resources::{Amount, Resources};
use crate::spec::Spec;
use crate::time::WallTime;
use crate::volume::VolumeState;

/// A list with its kind: `{"apiVersion":"kelson/v1","kind":"AgentList","items":[…]}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "{T}List")]
pub struct List<T> {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// `AgentList`, `EventList`, …
    pub kind: String,
    /// The items.
    pub items: Vec<T>,
}

impl<T> List<T> {
    /// Creates a list of this kind.
    pub fn new(kind: &str, items: Vec<T>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: kind.to_owned(),
            items,
        }
    }
}

/// Why an object's newest generation is not retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuarantineView {
    /// The generation.
    pub generation: u64,
    /// A human-readable reason.
    pub reason: String,
}

/// An object in a watch stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRow<S = Spec> {
    /// Its key.
    pub key: ObjectKey,
    /// `metadata.labels`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `metadata.lifecycle`.
    #[serde(default)]
    pub lifecycle: Lifecycle,
    /// Its location in git.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The current specification, including manual changes.
    pub spec: S,
    /// Increases with each change of the specification.
    #[serde(default)]
    pub generation: u64,
    /// The revision that it was last accepted from.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// The source that owns it.
    #[serde(default)]
    pub source: Option<String>,
    /// Why its newest generation is not retried.
    #[serde(default)]
    pub quarantine: Option<QuarantineView>,
    /// Whether the accepted specification matches git.
    #[serde(default)]
    pub sync: Sync,
    /// Its health.
    #[serde(default)]
    pub health: Health,
    /// A machine-readable reason.
    #[serde(default)]
    pub reason: Option<String>,
    /// A human-readable message.
    #[serde(default)]
    pub message: Option<String>,
    /// Its rollout state.
    #[serde(default)]
    pub rollout: Option<Rollout>,
    /// Its desired and actual task counts.
    #[serde(default)]
    pub tasks: TaskCounts,
    /// Who changed it last.
    #[serde(default)]
    pub changed_by: Option<Principal>,
    /// The time of that change.
    #[serde(default)]
    pub changed_at: WallTime,
    /// Whether its manifest was removed, and it only waits for its tasks to terminate.
    #[serde(default)]
    pub is_removed: bool,
    /// The last known good generation.
    #[serde(default)]
    pub good_generation: u64,
    /// Its manual changes, with the specification accepted from git before them.
    #[serde(default)]
    pub by_hand: Option<Arc<ManualChanges>>,
    /// The digest of the specification as written in git, if known.
    #[serde(default)]
    pub written: Option<Digest>,
    /// During a rollback: the specification in git, which is not active.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rejected_spec: Option<Spec>,
    /// Whether volumes remain under its `movedFrom` name, which means that it was not renamed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left_volumes: bool,
    /// The names of its ports that have an endpoint that gets traffic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub served_ports: Vec<String>,
    /// The image digests of its retained generations, by the fingerprints of their uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub image_pins: BTreeMap<Digest, Digest>,
}

/// An object as `kelson get -o json` prints it, GET /v1/object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectView {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// `Service`.
    pub kind: String,
    /// As in a manifest.
    pub metadata: Metadata,
    /// The specification as it is now, with all defaults.
    pub spec: Spec,
    /// Its status.
    pub status: ObjectStatus,
    /// Who changed it last.
    pub changed_by: Principal,
    /// RFC 3339.
    pub changed_at: String,
    /// The retained generations.
    pub history: Vec<GenerationView>,
    /// The last known good generation.
    pub good_generation: u64,
    /// Why its newest generation is not retried.
    pub quarantine: Option<QuarantineView>,
}

/// `metadata` of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Metadata {
    /// The name.
    pub name: String,
    /// The namespace.
    pub namespace: Namespace,
    /// Labels.
    pub labels: BTreeMap<String, String>,
    /// What happens when it is removed or changed manually.
    pub lifecycle: Lifecycle,
}

/// One retained generation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GenerationView {
    /// Its number.
    pub generation: u64,
}

/// One agent, GET /v1/agents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AgentView {
    /// `agt_1`.
    pub id: String,
    /// The node's name.
    pub name: String,
    /// Whether it can be reached.
    pub state: AgentState,
    /// Since when (RFC 3339).
    #[serde(default)]
    pub since: String,
    /// Present while it is being drained.
    #[serde(default)]
    pub drain: Option<DrainView>,
    /// Present while it is cordoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cordon: Option<CordonView>,
    /// The address under which its tasks are reached.
    pub address: String,
    /// The process id of the agent.
    pub pid: u32,
    /// Its version.
    pub version: String,
    /// Its allocatable resources.
    pub resources: Resources,
    /// The resources allocated to its tasks.
    pub used: Resources,
    /// The capacity reserved for namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<Reservation>,
    /// Its devices, by resource name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, Vec<DeviceView>>,
    /// Its port range for tasks.
    pub ports: PortRange,
    /// Its labels.
    pub attributes: BTreeMap<String, String>,
    /// How many tasks it runs.
    pub tasks: u64,
    /// Grows with each start of the agent.
    pub incarnation: u64,
    /// Tasks that it still runs for its previous cluster after a takeover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strangers: Vec<StrangerView>,
    /// The last report of its network proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<crate::agent::ProxyReport>,
    /// The current problems of its node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<crate::node_health::NodeCondition>,
}

/// A device of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeviceView {
    /// Its ID on the agent.
    pub id: String,
    /// The allocated share.
    pub used: Amount,
    /// The tasks that use it.
    pub tasks: Vec<String>,
}

/// A task of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StrangerView {
    /// Its ID, such as `tsk_7`, which `kelson stop` accepts.
    pub id: String,
    /// Its former name: `web.2 of Service default/web`.
    pub name: String,
    /// Whether a stop was requested.
    pub ending: bool,
}

/// The drain of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainView {
    /// The requester.
    pub by: Principal,
    /// The recorded reason.
    pub reason: Option<String>,
    /// Since when (RFC 3339).
    pub at: String,
    /// When remaining tasks are stopped (RFC 3339); absent to wait indefinitely.
    pub deadline: Option<String>,
}

/// The cordon of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CordonView {
    /// Who set it.
    pub by: Principal,
    /// The recorded reason.
    pub reason: Option<String>,
    /// When it was set (RFC 3339).
    pub at: String,
}

/// The JSON output of `kelson agents drain`, `resume` and `gone`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentResult {
    /// `agt_2`.
    pub agent: String,
    /// Whether it was done.
    pub done: bool,
    /// The agent's tasks at that time.
    pub tasks: Vec<String>,
}

/// A framework in a watch stream.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FrameworkRow {
    /// The name of its object.
    pub name: String,
    /// The namespace of its object.
    pub namespace: Namespace,
    /// Whether it is built in.
    #[serde(default)]
    pub built_in: bool,
    /// The active component.
    #[serde(default)]
    pub component: Option<Digest>,
    /// Why the newest component could not be activated.
    #[serde(default)]
    pub fault: Option<String>,
    /// The component that failed.
    #[serde(default)]
    pub fault_of: Option<Digest>,
    /// The kind of failure.
    #[serde(default, skip_serializing_if = "FrameworkFailureCause::is_default")]
    pub fault_cause: FrameworkFailureCause,
    /// Where its kinds may be used.
    #[serde(default)]
    pub namespaces: Vec<Namespace>,
    /// Its self-description, once it is active.
    #[serde(default)]
    pub description: Option<Description>,
}

impl FrameworkRow {
    /// A row for a framework that has no component yet.
    pub fn new(key: &ObjectKey) -> Self {
        Self {
            name: key.name.clone(),
            namespace: key.namespace.clone(),
            built_in: false,
            component: None,
            fault: None,
            fault_of: None,
            fault_cause: FrameworkFailureCause::default(),
            namespaces: Vec::new(),
            description: None,
        }
    }
}

/// One namespace, GET /v1/namespaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NamespaceView {
    /// Its path.
    pub name: Namespace,
    /// Its weight among its siblings.
    pub weight: u32,
    /// Its guaranteed resources.
    pub guarantee: Amounts,
    /// Its quota.
    pub limit: Amounts,
    /// The maximum effective priority.
    #[serde(default)]
    pub max_priority: Priority,
    /// Whether its tasks may preempt lower-priority tasks that are not revocable.
    #[serde(default)]
    pub preempts: bool,
    /// The resources allocated in it and its descendants.
    pub used: Resources,
}

/// One volume, GET /v1/volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    /// `vol_3`.
    pub id: String,
    /// Its name in the task template.
    pub name: String,
    /// The object that owns or owned it.
    pub object: ObjectKey,
    /// Its slot.
    pub slot: u32,
    /// `agt_2`.
    pub agent: String,
    /// The agent's name, if the agent is still registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_name: Option<String>,
    /// The disk space reserved for it.
    pub size: Bytes,
    /// Its state.
    pub state: VolumeState,
    /// Its creation time, as RFC 3339.
    pub made_at: String,
    /// When it lost its owner, as RFC 3339; absent while it has one.
    pub orphaned_at: Option<String>,
    /// The task that uses it now.
    pub task: Option<String>,
    /// Absent for the authoritative copy.
    #[serde(default, skip_serializing_if = "crate::volume::VolumeRole::is_current")]
    pub role: crate::volume::VolumeRole,
    /// Whether it is empty and waits for a restore.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Whether it cannot exceed its size.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub size_enforced: bool,
}

/// The JSON output of `kelson volumes delete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeResult {
    /// `vol_3`.
    pub volume: String,
    /// Whether it was done.
    pub done: bool,
}

/// One framework with its seats, GET /v1/frameworks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FrameworkView {
    /// The name of its object.
    pub name: String,
    /// The namespace of its object.
    pub namespace: Namespace,
    /// Whether it is built in.
    pub built_in: bool,
    /// The active component.
    pub component: Option<Digest>,
    /// Its self-reported version.
    pub version: Option<String>,
    /// The kinds that it provides.
    pub kinds: Vec<String>,
    /// Where its kinds may be used.
    pub namespaces: Vec<Namespace>,
    /// Why the newest component could not be activated.
    pub fault: Option<String>,
    /// Its sandbox limits.
    pub limits: Limits,
    /// One for each namespace that has objects of its kinds.
    pub seats: Vec<SeatView>,
}

/// One seat of a framework.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SeatView {
    /// The namespace.
    pub namespace: Namespace,
    /// The number of committed turns.
    pub turn_no: u64,
    /// Its state.
    pub state: SeatState,
    /// How many tasks it wants offers for.
    pub demand: u64,
    /// The resources allocated to its tasks.
    pub used: Resources,
    /// The rejected operations of its last turn.
    pub refusals: Vec<String>,
    /// Why it is paused, or why a call or a message waits.
    pub fault: Option<String>,
    /// The number of consecutive aborted turns.
    pub failures: u32,
    /// The time until the next retry, in milliseconds.
    pub retry_in_ms: Option<u64>,
}

/// The state of a seat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SeatState {
    /// It is backing off after aborted turns.
    Paused,
    /// It wants offers.
    Waiting,
    /// It has nothing to do.
    Idle,
}

impl SeatState {
    /// Its name in JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Waiting => "waiting",
            Self::Idle => "idle",
        }
    }
}

/// One event, GET /v1/events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventView {
    /// The log entry that caused it.
    pub index: u64,
    /// RFC 3339.
    pub at: String,
    /// A short, stable name: `TaskStarted`.
    pub reason: String,
    /// The object it is about.
    pub object: Option<ObjectKey>,
    /// A human-readable message.
    pub message: String,
    /// The principal that caused it.
    pub by: Principal,
}

/// A kind and its framework, GET /v1/kinds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KindView {
    /// The framework's name.
    pub framework: String,
    /// The framework's description of the kind.
    pub kind: KindDescription,
}

/// The explanation of an object's status, GET /v1/why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WhyReport {
    /// The object.
    pub object: ObjectKey,
    /// Never empty.
    pub lines: Vec<Explanation>,
    /// Whether the connection in the parameter `to` is possible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_reachable: Option<bool>,
    /// The bounds, count and last decision of an autoscaled workload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<crate::autoscale::AutoscaleStatus>,
    /// The current values of its metrics.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub scale_inputs: Vec<crate::autoscale::ScaleInput>,
}

/// One link of the chain from an object to what it waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// A machine-readable reason: `NoRoom`, `Paused`, `RolledBack`.
    pub reason: String,
    /// A human-readable message.
    pub message: String,
}

/// One line of a scheduler's log, GET /v1/frameworks/logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogLineView {
    /// The namespace of the seat that wrote it.
    pub namespace: Namespace,
    /// The turn's number. An aborted turn's number is reused.
    pub turn_no: u64,
    /// When that turn began; RFC 3339.
    pub at: String,
    /// The log level.
    pub level: LogLevel,
    /// The line.
    pub text: String,
    /// Whether that turn was aborted.
    pub is_void: bool,
}

/// Selects the seats to retry immediately, POST /v1/frameworks/reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResetRequest {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace; absent: all.
    #[serde(default)]
    pub namespace: Option<Namespace>,
}

/// The response: the seats that are retried.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResetReport {
    /// `service@shop`.
    pub seats: Vec<String>,
}

/// A read-only query for a scheduler, POST /v1/frameworks/query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct QueryRequest {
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

/// The scheduler's response to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueryReport {
    /// Any JSON.
    pub answer: Value,
}

/// A member of a cluster and its state, GET /v1/info.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberInfo {
    /// The cluster's id.
    pub cluster: String,
    /// The member's version.
    pub version: String,
    /// The last entry that it has applied.
    pub index: Index,
    /// The term that it is in.
    pub term: u64,
    /// A hash of the state, equal on members that agree.
    pub state_hash: String,
    /// Its ID.
    pub member: u64,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its `--repo` repository; absent if it has none or does not disclose it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<PathBuf>,
}

/// The liveness of a member's loops, GET /readyz.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Readiness {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `Readiness`.
    pub kind: String,
    /// Whether all are alive.
    pub ready: bool,
    /// All of them.
    pub loops: Vec<LoopReport>,
}

impl Readiness {
    /// Derives a member's readiness from its loops.
    pub fn from_loops(loops: Vec<LoopReport>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "Readiness".to_owned(),
            ready: loops.iter().all(|one| one.state == LoopState::Alive),
            loops,
        }
    }
}

/// The body of an HTTP error response, except for POST /v1/requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorReport {
    /// The error.
    pub error: Refusal,
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
