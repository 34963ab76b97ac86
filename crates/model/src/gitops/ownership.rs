//! Which cluster deploys an Environment, and what clusters report to each other.
//!
//! Every cluster that tracks a repository has all of its Environments. `spec.cluster` says where
//! one should run, and [`Ownership`] where it does. A cluster only ever reads the others.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster_move::{
    Arrival, Departure, DeparturePhase, IngressNode, Inventory, MoveFailure, MovingStore,
    ScheduleProgress,
};
use crate::id::{Digest, Index, Revision, VolumeId};
use crate::object::{Health, ObjectKey};
use crate::outlook::RolledBack;
use crate::reason::HoldReason;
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
    /// It runs here, but names another cluster, to which it moves as soon as it can.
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
    /// Its move to another cluster. A released one stays until this cluster gets it back.
    pub departure: Option<Departure>,
    /// Its move to this cluster.
    pub arrival: Option<Arrival>,
    /// Why its last move has failed.
    pub failure: Option<MoveFailure>,
    /// The revision that it has arrived with, until that is healthy or replaced. It has run before,
    /// so it needs no approval and no window.
    pub landed: Option<Revision>,
    /// The volumes that it has arrived with, until it is healthy.
    pub carried: Vec<VolumeId>,
    /// Set while objects remain after a move: the ingress nodes of its owner, once that is known.
    pub forward_to: Option<Vec<IngressNode>>,
    /// The progress that its CronJobs have arrived with, as long as `landed` is set.
    pub schedules: Vec<(ObjectKey, ScheduleProgress)>,
}

/// What a user can confirm about an Environment's ownership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Confirmation {
    /// Starting it without an answer from a cluster that may run it.
    Takeover,
    /// Starting it although another cluster runs it.
    SecondCopy,
    /// Stopping it, because it also runs in the cluster that it names.
    Evict,
    /// Moving it, although its completed Jobs run again.
    Rerun,
    /// Removing the Routes that it has left behind.
    EndForwarding,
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
    /// What a user can confirm to continue; see [`Ownership::digest`].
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
    /// Its ingress nodes, if Routes are forwarded to them.
    pub ingresses: Vec<IngressNode>,
}

/// What an Environment runs in one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Deployment {
    /// The applied revision, or the one that it has just arrived with.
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
    /// Its ingress nodes.
    pub ingresses: Vec<IngressNode>,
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
    /// See [`Observation::message`].
    pub message: String,
    /// See [`Observation::is_blocked`].
    pub is_blocked: bool,
    /// Its move from there.
    pub departure: Option<Departure>,
    /// While that is offered: what it needs.
    pub inventory: Option<Inventory>,
    /// While that is copying: the stores of its volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stores: Vec<MovingStore>,
    /// Its move to there.
    pub arrival: Option<Arrival>,
    /// The revision that the cluster could start now, once it has the volumes.
    pub ready_for: Option<Revision>,
    /// Why the cluster has last given up a move.
    pub failure: Option<String>,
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
    /// The other cluster that runs it or, while none is known to, the other one that it names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployed_by: Option<String>,
}

/// The message and the hint that refuse a command for an Environment of another cluster.
pub fn other_cluster_denial(source: &str, cluster: &str) -> (String, String) {
    (
        format!("{source} is deployed by the cluster \"{cluster}\", not by this one"),
        format!("run the command against that cluster, for example with `--context {cluster}`"),
    )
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
    /// Whether it has stopped its tasks in order to move, so that none may start.
    pub fn is_stopped(&self) -> bool {
        let departure = self.departure.as_ref();
        departure.is_some_and(|it| it.phase == DeparturePhase::Stopping)
    }

    /// Whether its CronJobs must start no scheduled run, because it is about to move.
    pub fn is_paused(&self) -> bool {
        self.is_stopped() || self.departure.as_ref().is_some_and(|it| it.is_paused)
    }

    /// Identifies a confirmation, which lasts no longer than the role.
    pub fn digest(&self, what: Confirmation) -> Digest {
        let word = match what {
            Confirmation::Takeover => "takeover",
            Confirmation::SecondCopy => "copy",
            Confirmation::Evict => "evict",
            Confirmation::Rerun => "rerun",
            Confirmation::EndForwarding => "forwarding",
        };
        Digest::of(format!("{word} {}", self.since).as_bytes())
    }

    /// The hold of an Environment that is blocked or forwarded, at `revision`.
    pub fn hold(&self, source: &str, revision: Option<&Revision>) -> Option<Held> {
        let found = &self.observation;
        let (reason, message, digest) = if found.is_blocked {
            let (message, digest) = (found.message.as_str(), found.confirmation.clone());
            (HoldReason::OtherCluster, message, digest)
        } else if self.forward_to.is_some() && self.role == ClusterRole::Elsewhere {
            let message = "it has moved, and this cluster forwards its Routes; once DNS has \
                changed, confirm to remove the objects that remain here";
            let digest = self.digest(Confirmation::EndForwarding);
            (HoldReason::Forwarding, message, Some(digest))
        } else {
            return None;
        };
        let confirmable = revision.zip(digest);
        let confirm =
            |it: &Revision| format!("kelson confirm {it} --source {source} --hold {reason}");
        Some(Held {
            message: message.to_owned(),
            confirm: confirmable.as_ref().map(|it| confirm(it.0)),
            digest: confirmable.map(|it| it.1),
            reason,
            ..Held::default()
        })
    }
}

impl SourceRecord {
    /// Whether a user has confirmed something since this cluster got its role.
    pub fn is_confirmed(&self, what: Confirmation) -> bool {
        let digest = self.ownership.as_ref().map(|it| it.digest(what));
        self.released
            .iter()
            .any(|it| Some(&it.digest) == digest.as_ref())
    }

    /// The revision that it has arrived with from another cluster, while that is being started.
    pub fn landed(&self) -> Option<&Revision> {
        self.ownership.as_ref()?.landed.as_ref()
    }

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
