//! Reports: the JSON that scripts rely on. The shapes are a contract; see docs/reference/http.md.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::member::MemberRow;
use crate::object::{Health, ObjectKey, Origin, RolloutState, Sync};
use crate::outlook::WaitingRevision;
use crate::overrides::Override;
use crate::resources::Resources;
use crate::source::{Fault, Held, Kept};

/// `apiVersion` of every manifest and every report.
pub const API_VERSION: &str = "kelson/v1";

/// The reason of a Framework that is degraded only because it has isolated workloads.
pub const WORKLOADS_ISOLATED: &str = "WorkloadsIsolated";

/// The health that syncs, waves, rollbacks and waits act on. A Framework with isolated workloads
/// still serves all others, so one tenant's failure must not block the rest through it.
pub fn gating_health(kind: &str, health: Health, reason: Option<&str>) -> Health {
    match (kind, reason) {
        ("Framework", Some(WORKLOADS_ISOLATED)) => Health::Healthy,
        _ => health,
    }
}

/// `kelson status -o json`, GET /v1/status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StatusReport {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `Status`.
    pub kind: String,
    /// The log index that the report reflects.
    pub index: u64,
    /// The first of `sources`; absent before one has reported.
    pub source: Option<SourceStatus>,
    /// All sources: the `--repo` source first, then by name.
    #[serde(default)]
    pub sources: Vec<SourceStatus>,
    /// One row per object.
    pub objects: Vec<ObjectStatus>,
    /// Kernel loops that are stalled or have exited; normally empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late: Vec<LoopReport>,
    /// The kernel's members, if there are several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<MemberRow>,
    /// Present if so many agents were lost at once that the replacement of their tasks is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub losses: Option<LossReport>,
    /// The first problems that the proxies of ready agents report.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network_problems: Vec<String>,
    /// The first conditions of ready agents. They need a cluster-wide role.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub node_conditions: Vec<crate::node_health::NodeConditionRow>,
}

/// A loss of so many agents at once that their tasks are not replaced automatically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LossReport {
    /// The number of reachable agents.
    pub ready: u64,
    /// The number of lost agents.
    pub away: u64,
    /// The number that may be lost before replacement is limited.
    pub most: u64,
    /// A human-readable summary.
    pub message: String,
}

/// The watchdog status of a kernel loop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct LoopReport {
    /// `rounds`, `leases`, `reconciler`, …
    pub name: String,
    /// Its state.
    pub state: LoopState,
    /// What it does or waits for.
    pub doing: String,
    /// The time since its last heartbeat.
    pub silent_ms: u64,
    /// The allowed time between heartbeats; absent during an unbounded wait.
    pub limit_ms: Option<u64>,
}

impl std::fmt::Display for LoopReport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.state {
            LoopState::Alive => write!(f, "the loop {} {}", self.name, self.doing),
            LoopState::Late => write!(
                f,
                "the loop {} has been silent for {} s; it {}",
                self.name,
                self.silent_ms / 1000,
                self.doing
            ),
            LoopState::Blocked => write!(f, "the loop {} is blocked: {}", self.name, self.doing),
            LoopState::Ended => write!(f, "the loop {} has ended", self.name),
        }
    }
}

/// The liveness of a loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum LoopState {
    /// Its heartbeat is on time.
    Alive,
    /// Its heartbeat is overdue.
    Late,
    /// It runs but cannot do its work; `doing` gives the reason.
    Blocked,
    /// It has exited unexpectedly.
    Ended,
}

/// A source in a status report.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SourceStatus {
    /// `dev`.
    pub name: String,
    /// The tracked branch.
    pub branch: String,
    /// The hash of the newest observed commit.
    pub observed: Option<String>,
    /// That commit's author.
    #[serde(default)]
    pub observed_by: Option<String>,
    /// The hash of the applied commit.
    pub applied: Option<String>,
    /// That commit's author.
    #[serde(default)]
    pub applied_by: Option<String>,
    /// Whether the two agree.
    pub sync: Sync,
    /// The first hold.
    pub held: Option<Held>,
    /// All holds; each is released separately.
    #[serde(default)]
    pub holds: Vec<Held>,
    /// What is wrong with `observed`.
    pub errors: Vec<Fault>,
    /// Objects whose change in `observed` is skipped or deferred.
    #[serde(default)]
    pub kept: Vec<Kept>,
    /// The number of objects that wait for a framework and are omitted from `kept`.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub waiting_more: u32,
    /// The worst health of its objects.
    #[serde(default)]
    pub health: Health,
    /// Whether this environment is healthy but deviates from its branch, so that no soak time
    /// accrues.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_off_trial: bool,
    /// Its active overrides.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<Override>,
    /// Describes which revision of the preceding environment is promoted next and when, or why none
    /// is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_promotion: Option<String>,
    /// The revision that waits behind its pin, once the leader has read it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<WaitingRevision>,
    /// For an Environment: the source that it reads, while that one's suspension applies to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspended_with: Option<String>,
    /// Whether it is an Environment with `each`, whose objects are its instances.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_fleet: bool,
    /// For a Source, or a fleet of one: the seconds within which it notices a push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fetch_seconds: Option<u64>,
    /// Set if it is an instance of a fleet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub instance: Option<InstanceStatus>,
    /// Set for an Environment that has, or had, a `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<crate::ownership::ClusterStatus>,
}

impl SourceStatus {
    /// Whether it is an Environment that the answering cluster does not run.
    pub fn is_remote(&self) -> bool {
        self.cluster.as_ref().is_some_and(|it| !it.role.is_owner())
    }
}

/// An instance's relation to its fleet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct InstanceStatus {
    /// The fleet's name as a source.
    pub fleet: String,
    /// The hash of the commit that the fleet has assigned to it. Later commits that do not change
    /// its objects are not assigned.
    pub revision: Option<String>,
    /// The branch that it tracks; absent for the instance of a file.
    pub branch: Option<String>,
}

/// GET /v1/fetch: the leader's last fetch of the repository that a source reads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FetchReport {
    /// The Source that names the repository; absent if there is nothing to fetch.
    pub repository: Option<String>,
    /// The log index at which the fetch began; 0 if none has completed.
    pub after: u64,
    /// The hash of the fetched commit.
    pub revision: Option<String>,
    /// The error, if the fetch failed.
    pub error: Option<String>,
}

/// One object in a status report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectStatus {
    /// `Service`.
    pub kind: String,
    /// `shop`.
    pub namespace: String,
    /// `web`.
    pub name: String,
    /// Increases with each change of the object's specification.
    pub generation: u64,
    /// The revision that it was last accepted from.
    pub revision: Option<String>,
    /// The source that owns or owned it.
    #[serde(default)]
    pub source: Option<String>,
    /// Whether that source was removed.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub is_orphan: bool,
    /// `metadata.labels`.
    #[serde(default, skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub labels: std::collections::BTreeMap<String, String>,
    /// Whether the accepted specification matches git, and the running tasks match it.
    pub sync: Sync,
    /// Its health.
    pub health: Health,
    /// A machine-readable reason: `RolledBack`, `NoOffers`.
    pub reason: Option<String>,
    /// A human-readable message.
    pub message: Option<String>,
    /// Its location in git.
    pub origin: Option<Origin>,
    /// Its desired and actual task counts.
    pub tasks: TaskCounts,
    /// Its rollout state, if it has one.
    pub rollout: Option<Rollout>,
    /// A condition set by the kernel instead of the scheduler.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<Standing>,
    /// The restarts of all its tasks since it was created, in place or as replacements.
    #[serde(default)]
    pub total_restarts: u64,
    /// The release that its new tasks run; for other objects, their last change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<crate::release::ReleaseRef>,
    /// Present while a rollback keeps it from the release in git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollback: Option<crate::rollback::RollbackStatus>,
    /// Present if the autoscaler sets its count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscale: Option<crate::autoscale::AutoscaleStatus>,
}

impl ObjectStatus {
    /// Its [`gating_health`].
    pub fn gating_health(&self) -> Health {
        gating_health(&self.kind, self.health, self.reason.as_deref())
    }

    /// Whether it has completed: it is healthy, its rollout is complete and its tasks have
    /// finished. Without a desired count, the scheduler signals this with the reason `Complete`.
    pub fn is_done(&self) -> bool {
        let has_finished = match self.tasks.desired {
            0 => self.reason.as_deref() == Some("Complete"),
            _ => self.tasks.finished > 0,
        };
        let rollout = self.rollout.map(|rollout| rollout.state);
        self.health == Health::Healthy
            && rollout == Some(RolloutState::Complete)
            && self.tasks.running == 0
            && has_finished
    }
}

/// An object condition that the kernel sets. Clients must branch on this, because a scheduler can
/// set any `reason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Standing {
    /// Its manifest was removed, and its tasks are terminating.
    Removed,
    /// No active framework handles its kind.
    Unhandled,
    /// A framework whose newest specification cannot become active without user intervention.
    Refused,
}

/// Desired and actual task counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskCounts {
    /// Desired.
    pub desired: u64,
    /// Running.
    pub running: u64,
    /// Running and healthy.
    pub healthy: u64,
    /// Retained tasks that exited by themselves with status 0.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub finished: u64,
}

/// The state of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// The state.
    pub state: RolloutState,
    /// The step that a Service's rollout is at, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u32>,
}

/// `kelson tasks -o json`, GET /v1/tasks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskList {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `TaskList`.
    pub kind: String,
    /// The log index that the list reflects.
    pub index: u64,
    /// One row per task.
    pub items: Vec<TaskRow>,
}

/// One task in a task list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TaskRow {
    /// `tsk_1`.
    pub id: String,
    /// `web.2`: the workload's name and the slot.
    pub name: String,
    /// Its workload.
    pub workload: ObjectKey,
    /// The generation that it runs.
    #[serde(default)]
    pub generation: u64,
    /// The number of its run, for a task of a Job or CronJob.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<u64>,
    /// `agt_1`.
    #[serde(default)]
    pub agent: String,
    /// The agent's name, if the agent is still registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent_name: Option<String>,
    /// `running`.
    pub state: crate::task::TaskState,
    /// `healthy`.
    #[serde(default)]
    pub health: crate::task::CheckState,
    /// Whether it is ready for traffic.
    #[serde(default)]
    pub ready: bool,
    /// The process id of the program.
    #[serde(default)]
    pub pid: Option<u32>,
    /// Where its ports are reached.
    #[serde(default)]
    pub address: Option<String>,
    /// Port numbers by name.
    #[serde(default)]
    pub ports: BTreeMap<String, u16>,
    /// Its address on the task network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_address: Option<core::net::IpAddr>,
    /// The resources that it holds until it terminates; older kernels omit this.
    #[serde(default)]
    pub resources: Option<Resources>,
    /// RFC 3339.
    #[serde(default)]
    pub started_at: Option<String>,
    /// How it ended.
    #[serde(default)]
    pub exit: ExitRow,
    /// Consecutive failures of its slot, or its restarts in place if those are more.
    #[serde(default)]
    pub restarts: u32,
    /// All restarts of this version in its slot, in place or as replacements. Never reset.
    #[serde(default)]
    pub total_restarts: u32,
    /// The cause of its last restart in place, if it had one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_restart: Option<String>,
    /// Whether its agent sent the signal that ended it.
    #[serde(default)]
    pub exit_by_agent: bool,
    /// Whether it is in a terminal state.
    #[serde(default)]
    pub is_ended: bool,
    /// The stop request, if any.
    #[serde(default)]
    pub stop: Option<StopRow>,
    /// What is not enforced for it.
    #[serde(default)]
    pub isolation: Option<String>,
    /// A human-readable status message.
    #[serde(default)]
    pub message: Option<String>,
}

/// A request to stop a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StopRow {
    /// The stop reason.
    pub reason: crate::task::StopReason,
    /// The requester.
    pub by: crate::principal::Principal,
}

/// How a task exited; all null while it runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExitRow {
    /// The exit status.
    pub code: Option<i32>,
    /// The signal's number.
    pub signal: Option<i32>,
    /// Whether the memory limit killed it.
    pub oom: bool,
    /// A human-readable reason.
    pub reason: Option<String>,
}

/// `kelson drift -o json`, GET /v1/drift.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DriftReport {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `DriftReport`.
    pub kind: String,
    /// The revision that was compared with.
    pub revision: Option<String>,
    /// How many items there are.
    pub summary: DriftSummary,
    /// Open items first, then healed ones, newest first.
    pub items: Vec<DriftRow>,
}

/// How many items there are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DriftSummary {
    /// Unresolved items.
    pub open: u64,
    /// Resolved items.
    pub healed: u64,
}

/// One item of a drift report: [`crate::drift::DriftItem`] with ids and times as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DriftRow {
    /// The object.
    pub object: ObjectKey,
    /// `tsk_1`.
    pub task: Option<String>,
    /// The layer in which it was detected.
    pub plane: crate::drift::Plane,
    /// Its severity.
    #[serde(default)]
    pub severity: crate::drift::Severity,
    /// Whether it is open or healed.
    pub state: crate::drift::DriftState,
    /// Whether it is reverted or only reported.
    pub policy: crate::object::DriftPolicy,
    /// The location of the desired value in git.
    pub origin: Option<Origin>,
    /// What differs.
    pub fields: Vec<crate::drift::FieldDrift>,
    /// The author of the change.
    pub changed_by: crate::principal::Principal,
    /// RFC 3339.
    pub first_seen: String,
    /// RFC 3339.
    pub healed_at: Option<String>,
    /// How often it has occurred.
    pub count: u32,
}

/// `kelson validate -o json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Validation {
    /// Always [`API_VERSION`].
    pub api_version: String,
    /// Always `Validation`.
    pub kind: String,
    /// Whether there is no error.
    pub valid: bool,
    /// How many files were read.
    pub files: u64,
    /// How many objects they hold.
    pub objects: u64,
    /// All errors.
    pub errors: Vec<Fault>,
    /// Valid input that is probably a mistake.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Fault>,
}
