//! Views: objects, agents, frameworks and events, as the kernel shows them to people, scripts and
//! watchers; one shape each for whoever writes it and whoever reads it.
//!
//! Readers leave aside what they do not know: a newer kernel may say more.

mod answers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::answers::{
    ConfirmAnswer, InitAnswer, SetAnswer, SetChange, StopAnswer, VersionAnswer, WaitAnswer,
};
use crate::agent::{AgentState, PortRange};
use crate::drift::ByHand;
use crate::framework::{Description, FaultCause, KindDescription, Limits, LogLevel};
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
    /// What it lists.
    pub items: Vec<T>,
}

impl<T> List<T> {
    /// Makes a list of this kind.
    pub fn new(kind: &str, items: Vec<T>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: kind.to_owned(),
            items,
        }
    }
}

/// Why an object's newest version is not tried again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct QuarantineView {
    /// The version.
    pub generation: u64,
    /// A sentence.
    pub reason: String,
}

/// An object as watchers get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRow {
    /// What names it.
    pub key: ObjectKey,
    /// `metadata.labels`.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `metadata.lifecycle`.
    #[serde(default)]
    pub lifecycle: Lifecycle,
    /// Where it stands in git.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// The specification as it is now, changes by hand included.
    pub spec: Spec,
    /// Grows with each change of the wish.
    #[serde(default)]
    pub generation: u64,
    /// The revision that it was last accepted from.
    #[serde(default)]
    pub revision: Option<Revision>,
    /// The source that owns it.
    #[serde(default)]
    pub source: Option<String>,
    /// Why its newest version is not tried again.
    #[serde(default)]
    pub quarantine: Option<QuarantineView>,
    /// Whether what is accepted is what git asks for.
    #[serde(default)]
    pub sync: Sync,
    /// How well it does.
    #[serde(default)]
    pub health: Health,
    /// One word.
    #[serde(default)]
    pub reason: Option<String>,
    /// A sentence.
    #[serde(default)]
    pub message: Option<String>,
    /// Where its rollout stands.
    #[serde(default)]
    pub rollout: Option<Rollout>,
    /// How many tasks there should be and are.
    #[serde(default)]
    pub tasks: TaskCounts,
    /// Who changed it last.
    #[serde(default)]
    pub changed_by: Option<Principal>,
    /// When.
    #[serde(default)]
    pub changed_at: WallTime,
    /// Whether no manifest wants it any more, and only its tasks have to end.
    #[serde(default)]
    pub is_removed: bool,
    /// The newest version that was good.
    #[serde(default)]
    pub good_generation: u64,
    /// What was changed by hand, and what was accepted from git then.
    #[serde(default)]
    pub by_hand: Option<Arc<ByHand>>,
    /// Names the specification as git had it written, where that is known.
    #[serde(default)]
    pub written: Option<Digest>,
    /// Whether volumes are left under the name of its `movedFrom`: it was not renamed, then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_left_volumes: bool,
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
    /// How it does.
    pub status: ObjectStatus,
    /// Who changed it last.
    pub changed_by: Principal,
    /// RFC 3339.
    pub changed_at: String,
    /// The versions that are kept.
    pub history: Vec<GenerationView>,
    /// The newest version that was good.
    pub good_generation: u64,
    /// Why its newest version is not tried again.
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
    /// What happens when it is removed, or changed by hand.
    pub lifecycle: Lifecycle,
}

/// One version that is kept.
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
    /// The machine's name.
    pub name: String,
    /// Whether it can be reached.
    pub state: AgentState,
    /// Since when (RFC 3339).
    #[serde(default)]
    pub since: String,
    /// Who wants its tasks to move off, and why; absent: nobody.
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
    /// What it has to give.
    pub resources: Resources,
    /// What its tasks take.
    pub used: Resources,
    /// Room that it keeps for namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reservations: Vec<Reservation>,
    /// The devices that make up some of that, by the names of these resources.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<String, Vec<DeviceView>>,
    /// The ports it has to give.
    pub ports: PortRange,
    /// Its labels.
    pub attributes: BTreeMap<String, String>,
    /// How many tasks it runs.
    pub tasks: u64,
    /// Grows with each start of the agent.
    pub incarnation: u64,
    /// Tasks that it runs and that this cluster has not launched: it was taken over from another.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub strangers: Vec<StrangerView>,
    /// The last report of its network proxy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<crate::agent::ProxyReport>,
}

/// A device of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeviceView {
    /// What its agent calls it.
    pub id: String,
    /// How much of it is taken.
    pub used: Amount,
    /// The tasks that use it.
    pub tasks: Vec<String>,
}

/// A task of another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StrangerView {
    /// `tsk_7`; `kelson stop` ends it.
    pub id: String,
    /// What it was called: `web.2 of Service default/web`.
    pub name: String,
    /// Whether somebody has asked for its end.
    pub ending: bool,
}

/// That the tasks of an agent are to move off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DrainView {
    /// Whose wish that is.
    pub by: Principal,
    /// Why.
    pub reason: Option<String>,
    /// Since when (RFC 3339).
    pub at: String,
    /// When what is left there is ended (RFC 3339); absent: it is waited for.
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

/// What `kelson agents drain`, `resume` and `gone` answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentAnswer {
    /// `agt_2`.
    pub agent: String,
    /// Whether it was done.
    pub done: bool,
    /// The tasks that were there.
    pub tasks: Vec<String>,
}

/// A framework as watchers get it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FrameworkRow {
    /// The name of its object.
    pub name: String,
    /// The namespace of its object.
    pub namespace: Namespace,
    /// Whether it came in the box.
    #[serde(default)]
    pub built_in: bool,
    /// The component that is in force.
    #[serde(default)]
    pub component: Option<Digest>,
    /// Why the newest component could not be put in force.
    #[serde(default)]
    pub fault: Option<String>,
    /// The component that the fault is about.
    #[serde(default)]
    pub fault_of: Option<Digest>,
    /// What kind of fault it is.
    #[serde(default, skip_serializing_if = "FaultCause::is_default")]
    pub fault_cause: FaultCause,
    /// Where its kinds may be used.
    #[serde(default)]
    pub namespaces: Vec<Namespace>,
    /// What it says about itself, once it is in force.
    #[serde(default)]
    pub description: Option<Description>,
}

impl FrameworkRow {
    /// A framework of which nothing is known but its object.
    pub fn new(key: &ObjectKey) -> Self {
        Self {
            name: key.name.clone(),
            namespace: key.namespace.clone(),
            built_in: false,
            component: None,
            fault: None,
            fault_of: None,
            fault_cause: FaultCause::default(),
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
    /// Its weight among its neighbours.
    pub weight: u32,
    /// What its manifest says that it is guaranteed.
    pub guarantee: Amounts,
    /// What its manifest says that it may hold.
    pub limit: Amounts,
    /// The highest priority that counts there.
    #[serde(default)]
    pub max_priority: Priority,
    /// Whether tasks of a lower priority that are not revocable give way to those in it.
    #[serde(default)]
    pub preempts: bool,
    /// What the tasks in it and in all below it hold.
    pub used: Resources,
}

/// One volume, GET /v1/volumes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeView {
    /// `vol_3`.
    pub id: String,
    /// What the template of its object calls it.
    pub name: String,
    /// The object whose slot has it, or had it.
    pub object: ObjectKey,
    /// Which slot.
    pub slot: u32,
    /// `agt_2`.
    pub agent: String,
    /// The agent's name, if the agent is still registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_name: Option<String>,
    /// The disk that is kept for it.
    pub size: Bytes,
    /// Where it stands.
    pub state: VolumeState,
    /// When it was made, as RFC 3339.
    pub made_at: String,
    /// Since when no object has it, as RFC 3339; absent: one has.
    pub orphaned_at: Option<String>,
    /// The task that has it now.
    pub task: Option<String>,
}

/// What `kelson volumes delete` answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct VolumeAnswer {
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
    /// Whether it came in the box.
    pub built_in: bool,
    /// The component that is in force.
    pub component: Option<Digest>,
    /// Its version, as it says itself.
    pub version: Option<String>,
    /// The kinds that it brings.
    pub kinds: Vec<String>,
    /// Where its kinds may be used.
    pub namespaces: Vec<Namespace>,
    /// Why the newest component could not be put in force.
    pub fault: Option<String>,
    /// What it may take.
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
    /// How many turns have counted.
    pub turn_no: u64,
    /// What it does now.
    pub state: SeatState,
    /// How many tasks it wants offers for.
    pub demand: u64,
    /// What its tasks take.
    pub used: Resources,
    /// What was refused of its last turn.
    pub refusals: Vec<String>,
    /// Why it is paused, or why a call or a message waits.
    pub fault: Option<String>,
    /// How often in a row its turns were void.
    pub failures: u32,
    /// When it is tried again, in milliseconds from now.
    pub retry_in_ms: Option<u64>,
}

/// What a seat does now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SeatState {
    /// It waits after void turns.
    Paused,
    /// It wants offers.
    Waiting,
    /// It has nothing to do.
    Idle,
}

impl SeatState {
    /// As scripts see it.
    pub fn word(self) -> &'static str {
        match self {
            Self::Paused => "paused",
            Self::Waiting => "waiting",
            Self::Idle => "idle",
        }
    }
}

/// One thing that has happened, GET /v1/events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EventView {
    /// The log entry that made it so.
    pub index: u64,
    /// RFC 3339.
    pub at: String,
    /// A short, stable name: `TaskStarted`.
    pub reason: String,
    /// The object it is about.
    pub object: Option<ObjectKey>,
    /// A sentence.
    pub message: String,
    /// Who asked for it.
    pub by: Principal,
}

/// One kind and whose it is, GET /v1/kinds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KindView {
    /// The framework's name.
    pub framework: String,
    /// What it says about the kind.
    pub kind: KindDescription,
}

/// Why an object is as it is, GET /v1/why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WhyReport {
    /// The object.
    pub object: ObjectKey,
    /// Never empty.
    pub lines: Vec<Explanation>,
}

/// One link of the chain from an object to what it waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Explanation {
    /// One word: `NoRoom`, `Paused`, `RolledBack`.
    pub reason: String,
    /// A sentence.
    pub message: String,
}

/// One line that a scheduler wrote for its author, GET /v1/frameworks/logs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LogLineView {
    /// The namespace of the seat that wrote it.
    pub namespace: Namespace,
    /// In which turn; a void turn's number comes again.
    pub turn_no: u64,
    /// When that turn began; RFC 3339.
    pub at: String,
    /// How grave it is.
    pub level: LogLevel,
    /// The line.
    pub text: String,
    /// Whether that turn was void.
    pub is_void: bool,
}

/// Which seats are to be tried again at once, POST /v1/frameworks/reset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ResetRequest {
    /// The framework's name.
    pub framework: String,
    /// The seat's namespace; absent: all.
    #[serde(default)]
    pub namespace: Option<Namespace>,
}

/// The seats that are tried again, its answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ResetReport {
    /// `service@shop`.
    pub seats: Vec<String>,
}

/// What a framework's scheduler is asked, POST /v1/frameworks/query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct QueryRequest {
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

/// What it says, its answer.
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
    /// Names what the state says; members that agree have the same one.
    pub state_hash: String,
    /// Its number.
    pub member: u64,
    /// Where it keeps what it knows.
    pub data_dir: PathBuf,
    /// The repository that the reconciler beside it follows; absent: none, or it does not say.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repository: Option<PathBuf>,
}

/// Whether every loop of a member goes on, GET /readyz.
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
    /// A member with these loops.
    pub fn of(loops: Vec<LoopReport>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "Readiness".to_owned(),
            ready: loops.iter().all(|one| one.state == LoopState::Alive),
            loops,
        }
    }
}

/// An answer that is no: every one over HTTP but those of POST /v1/requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErrorReport {
    /// Why.
    pub error: Refusal,
}

#[cfg(test)]
#[path = "view_tests.rs"]
mod tests;
