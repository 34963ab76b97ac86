//! Which cluster deploys an Environment, and what clusters report to each other.
//!
//! Every cluster that tracks a repository has all of its Environments. `spec.cluster` says where
//! one should run, and [`Ownership`] where it does. A cluster only ever reads the others.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Index, Revision};
use crate::object::Health;
use crate::outlook::RolledBack;
use crate::soak::Soak;
use crate::source::{Held, RevisionHealth, SourceRecord};
use crate::time::WallTime;

/// The field of the configuration entry that names the cluster itself.
pub const SELF_FIELD: &str = "self";
/// The path at which a cluster serves its [`ClusterReport`].
pub const REPORT_PATH: &str = "/v1/clusters/report";

/// A cluster's relation to an Environment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ClusterRole {
    /// The Environment names another cluster, and does not run here.
    #[default]
    Elsewhere,
    /// It names this cluster, which has yet to establish that no other runs it.
    Claiming,
    /// It names this cluster, and runs here.
    Owner,
    /// It runs here, but does not name this cluster. No new revision is applied.
    Leaving,
}

impl ClusterRole {
    /// Whether this cluster has the Environment's objects and its authoritative data.
    pub fn is_owner(self) -> bool {
        matches!(self, Self::Owner | Self::Leaving)
    }
}

/// What a cluster stores about an Environment that has, or had, a `cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ownership {
    /// This cluster's role.
    pub role: ClusterRole,
    /// The log entry that gave it that role.
    pub since: Index,
    /// The highest known number of an owner. The first has 1, and each successor a higher one.
    pub epoch: u64,
    /// The other clusters that may run it, because it has named them since it last ran here.
    pub candidates: Vec<String>,
    /// What the leader has last found.
    pub observation: Observation,
}

/// The leader's findings about an Environment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Observation {
    /// The other cluster that owns it. Absent while that does not answer.
    pub remote: Option<Remote>,
    /// Where it runs, or what it waits for. Empty if it runs here as declared.
    pub message: String,
    /// Whether that needs a user's attention.
    pub is_blocked: bool,
    /// What a user can confirm to continue without the other cluster.
    pub confirmation: Option<Digest>,
}

/// An Environment as the cluster that owns it has reported it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Remote {
    /// That cluster's name.
    pub cluster: String,
    /// Its epoch.
    pub epoch: u64,
    /// What runs there.
    pub deployment: Deployment,
}

/// What an Environment runs in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Deployment {
    /// The applied revision.
    pub applied: Option<Revision>,
    /// Its health, once it is known.
    pub fate: Option<RevisionHealth>,
    /// For the instance of a file: the digest of its assigned content, and its health with that.
    pub instance: Option<(Digest, Health)>,
    /// Its versions and their clock.
    pub soak: Soak,
    /// How far that clock is known to have run. No other cluster's time counts towards a soak.
    pub soaked_until: WallTime,
    /// The rolled-back releases, once for each revision that contains one.
    pub rolled_back: Vec<RolledBack>,
}

/// The clusters that earlier commits have assigned an Environment to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EarlierClusters {
    /// The values that `cluster` has had.
    pub names: Vec<String>,
    /// Whether it has had none, so that any cluster may have deployed it.
    pub was_everywhere: bool,
    /// Whether all of its history could be read.
    pub is_complete: bool,
}

/// What a cluster tells any reader about its Environments, GET /v1/clusters/report.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterReport {
    /// Its ID.
    pub id: String,
    /// Its name, if it has one.
    pub name: Option<String>,
    /// The log index that the report reflects.
    pub index: Index,
    /// The Environments in which it has a part, in the order of their names.
    pub environments: Vec<EnvironmentReport>,
}

impl ClusterReport {
    /// The part about one Environment.
    pub fn environment(&self, source: &str) -> Option<&EnvironmentReport> {
        let all = &self.environments;
        all.get(
            all.binary_search_by(|it| it.name.as_str().cmp(source))
                .ok()?,
        )
    }
}

/// One Environment of a [`ClusterReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnvironmentReport {
    /// Its name as a source.
    pub name: String,
    /// The reporting cluster's role.
    pub role: ClusterRole,
    /// See [`Ownership::epoch`].
    pub epoch: u64,
    /// What runs there.
    pub deployment: Deployment,
}

/// Where an Environment runs, in a status report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster that it names.
    pub name: Option<String>,
    /// The role of the answering cluster. Unless that owns it, the source's revision and health are
    /// those that the owner has reported.
    pub role: ClusterRole,
    /// Where it runs, or what it waits for. Empty if it runs here as declared.
    pub message: String,
}

/// One cluster of GET /v1/clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Its name; absent if it is the answering cluster and has none.
    pub name: Option<String>,
    /// Whether it is the answering cluster.
    pub is_self: bool,
    /// Why it cannot be read, if so.
    pub error: Option<String>,
    /// The Environments that run there.
    pub environments: Vec<DeployedEnvironment>,
}

/// An Environment of a [`ClusterView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeployedEnvironment {
    /// Its name as a source.
    pub name: String,
    /// `owner`, or `leaving` if it names another cluster.
    pub role: ClusterRole,
    /// The applied revision.
    pub revision: Option<Revision>,
    /// Its health.
    pub health: Health,
}

impl Deployment {
    /// The record that its own cluster has, as far as that is reported.
    pub fn to_record(&self, name: &str) -> SourceRecord {
        SourceRecord {
            name: name.to_owned(),
            applied: self.applied.clone(),
            fate: self.fate,
            soak: Some(self.soak.clone()),
            ..SourceRecord::default()
        }
    }
}

impl Ownership {
    /// The hold that shows a blocked Environment at `revision`.
    pub fn hold(&self, source: &str, revision: Option<&Revision>) -> Option<Held> {
        let found = Some(&self.observation).filter(|it| it.is_blocked)?;
        let reason = crate::reason::HoldReason::OtherCluster;
        let confirmable = revision.zip(found.confirmation.as_ref());
        let confirm = |it: &Revision| format!("kelson confirm {it} --source {source}");
        Some(Held {
            reason,
            message: found.message.clone(),
            confirm: confirmable.map(|it| confirm(it.0)),
            digest: confirmable.map(|it| it.1.clone()),
            ..Held::default()
        })
    }
}

impl SourceRecord {
    /// Whether it is an Environment that this cluster must not deploy.
    pub fn is_remote(&self) -> bool {
        self.ownership
            .as_ref()
            .is_some_and(|it| !it.role.is_owner())
    }

    /// The report of the other cluster that runs it, while that answers.
    pub fn remote(&self) -> Option<&Remote> {
        let ownership = self.ownership.as_ref().filter(|_| self.is_remote())?;
        ownership.observation.remote.as_ref()
    }

    /// The record with the revision, health and soak of the cluster that runs it. It has none of
    /// them while that cluster is unknown or does not answer.
    pub fn as_deployed(&self) -> Cow<'_, Self> {
        match (self.is_remote(), self.remote()) {
            (false, _) => Cow::Borrowed(self),
            (true, Some(remote)) => Cow::Owned(remote.deployment.to_record(&self.name)),
            (true, None) => Cow::Owned(Deployment::default().to_record(&self.name)),
        }
    }

    /// The time with which to compare the end of a soak of [`Self::as_deployed`].
    pub fn soak_time(&self, now: WallTime) -> WallTime {
        self.remote().map_or(now, |it| it.deployment.soaked_until)
    }
}
