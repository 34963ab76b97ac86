//! Fleets: Environments with `each`, and the instances that they generate.
//!
//! A fleet owns no workloads. Its objects are Environments, one for each file or branch, which it
//! marks with [`Instance`]. No manifest can set that field.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ENVIRONMENT, SourceSpec, Tenancy};
use crate::id::{Digest, Revision};
use crate::object::{Health, Namespace, ObjectKey};
use crate::policy::AllowRule;
use crate::quantity::Millis;
use crate::reason::HoldReason;
use crate::source::{Fault, Held, SourceRecord};
use crate::spec::Spec;
use crate::time::WallTime;

/// The reference to an instance's name.
pub const EACH_NAME: &str = "$(each.name)";
/// The reference to the commit that an instance deploys.
pub const EACH_COMMIT: &str = "$(each.commit)";

/// What a fleet has one instance for: exactly one of `files`, `branches` and `pull_requests`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Each {
    /// A pattern of paths from the repository root.
    pub files: Option<String>,
    /// A pattern of branch names.
    pub branches: Option<String>,
    /// The open pull requests, each of which counts as a branch.
    pub pull_requests: Option<PullRequestFilter>,
    /// Maximum number of branch instances; absent: [`Each::DEFAULT_MAX`].
    pub max: Option<u32>,
    /// How long after its last commit a branch loses its instance.
    pub expire_after: Option<Millis>,
    /// How long a branch's Services run without a request; absent: [`Each::DEFAULT_IDLE_AFTER`].
    pub idle_after: Option<Millis>,
    /// The backups with which a branch's volumes start.
    pub restore_from: Option<RestoreFrom>,
    /// What a branch may connect to besides its namespace and addresses outside the cluster.
    pub allow_to: Vec<AllowRule>,
}

impl Each {
    /// The default of `max`.
    pub const DEFAULT_MAX: u32 = 20;
    /// The default of `idle_after`.
    pub const DEFAULT_IDLE_AFTER: Millis = Millis(15 * 60_000);
}

/// Selects the pull requests of a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PullRequestFilter {
    /// The label that a request needs; absent: all that are not from a fork.
    pub label: Option<String>,
    /// The name of a forge receiver; absent: the one for the Source's repository.
    pub forge: Option<String>,
}

/// The objects whose backups fill the new volumes of a branch's objects of the same names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreFrom {
    /// Their namespace.
    pub namespace: Namespace,
    /// Each as `KIND/NAME`.
    pub objects: Vec<String>,
}

/// One step of a release through a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FleetStep {
    /// Selects the instances that have all of these labels, and are in no earlier step.
    pub labels: BTreeMap<String, String>,
    /// How long they must be healthy before the next step begins.
    pub soak: Option<Millis>,
    /// How many of them are updated concurrently; absent: all.
    pub at_once: Option<u32>,
    /// How many of them may fail without stopping the release.
    pub max_failed: u32,
}

/// What an instance was generated from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum InstanceOrigin {
    /// The file with its variables and labels.
    File(String),
    /// The branch that it tracks, or `#NUMBER` for a pull request.
    Branch(String),
}

/// The part of an Environment's specification that makes it an instance of a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Instance {
    /// The value of `$(each.name)`.
    pub name: String,
    /// Its file or branch.
    pub from: InstanceOrigin,
    /// The commit that its fleet has assigned to it. Absent only in a dry run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Revision>,
    /// For a file: the digest of what it renders. It keeps its revision while that is unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content: Option<Digest>,
    /// For a branch that expires: the date of the newest commit that it has had.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed: Option<WallTime>,
    /// Whether a rollback of the fleet has assigned the revision, so that no hook runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rollback: bool,
    /// The enclosing namespace whose secrets it may use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_secrets: Option<Namespace>,
    /// For a branch: the only hosts that its Routes may have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<String>,
    /// For a branch: how long its routed Services run without a request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub idle_after: Option<Millis>,
    /// For a branch: the backups with which its volumes start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
    /// For a branch: its fleet's [`Each::allow_to`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub allow_to: Vec<AllowRule>,
    /// Whether it runs what its image tags name now. A fork does not, because its tag may get the
    /// build of a commit that is not approved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_tags: bool,
}

impl Instance {
    /// The instance that an object declares, if any.
    pub fn of(key: &ObjectKey, spec: &Spec) -> Option<Self> {
        let may_be = key.kind == ENVIRONMENT && spec.text().contains("\"instance\"");
        serde_json::from_value(may_be.then(|| spec.pointer("/instance"))??).ok()
    }

    /// Its branch, if it has one.
    pub fn branch(&self) -> Option<&str> {
        match &self.from {
            InstanceOrigin::Branch(branch) => Some(branch),
            InstanceOrigin::File(_) => None,
        }
    }

    /// Its file, if it has one.
    pub fn file(&self) -> Option<&str> {
        match &self.from {
            InstanceOrigin::File(file) => Some(file),
            InstanceOrigin::Branch(_) => None,
        }
    }
}

/// Whether an object is an Environment with `each`.
pub fn is_fleet(key: &ObjectKey, spec: &Spec) -> bool {
    key.kind == ENVIRONMENT && spec.text().contains("\"each\"") && spec.pointer("/each").is_some()
}

impl SourceSpec {
    /// The cluster that runs it. A fleet of files runs in every cluster, and passes `cluster` on to
    /// its instances.
    pub fn own_cluster(&self) -> Option<&str> {
        let has_files = self.each.as_ref().is_some_and(|it| it.files.is_some());
        self.cluster.as_deref().filter(|_| !has_files)
    }

    /// The namespace of all its objects, if it sets one that has no reference.
    pub fn target_namespace(&self) -> Option<Namespace> {
        self.namespace.as_ref()?.parse().ok()
    }
}

impl SourceRecord {
    /// How an instance fares with the revision `target`, which its fleet has assigned. `Suspended`
    /// means that it does not run that revision, and that this is no failure.
    pub fn instance_health(
        &self,
        target: Option<&Revision>,
        has_new_selection: impl FnOnce() -> bool,
        now: WallTime,
    ) -> Health {
        if self.suspension(None, now).is_some() {
            return Health::Suspended;
        }
        if self.pinned(now).is_some() {
            // A pin that has rolled this release back is a verdict on it.
            let waiting = self.outlook.waiting.as_deref();
            return match waiting.filter(|it| Some(&it.revision) == target) {
                Some(waiting) if waiting.restores.is_empty() => Health::Suspended,
                Some(_) => Health::Degraded,
                None => Health::Progressing,
            };
        }
        let blocks =
            |it: &Held| !it.reason.is_intentional() && it.reason != HoldReason::PruneConfirm;
        let is_blocked =
            self.errors.iter().any(Fault::is_blocking) || self.holds.iter().any(blocks);
        if is_blocked && self.observed.as_ref().is_none_or(|it| Some(it) == target) {
            return Health::Degraded;
        }
        // A variable of the fleet can change without a new revision.
        if self.applied.as_ref() != target || has_new_selection() {
            return Health::Progressing;
        }
        self.fate.map_or(Health::Progressing, |it| it.health)
    }
}

impl Tenancy {
    /// Why it may not set an instance, if so. Only a fleet may, and it can share only the secrets
    /// and data that its own tasks could read.
    pub fn instance_denial(&self, key: &ObjectKey, spec: &Spec) -> Option<String> {
        let instance = Instance::of(key, spec)?;
        let own = self.chain.first();
        if own.is_none_or(|(_, it)| it.fleet_namespace.as_ref() != Some(&key.namespace)) {
            return Some(format!("only an Environment with `each` can set {key}"));
        }
        if let Some(from) = instance
            .restore_from
            .filter(|it| !self.covers(&it.namespace))
        {
            let namespace = from.namespace;
            return Some(format!(
                "{key} may not use the backups of the namespace {namespace}"
            ));
        }
        let shared = instance.shared_secrets?;
        let target = SourceSpec::from_spec(spec).ok();
        let target = target.and_then(|it| it.target_namespace());
        let is_allowed = self.covers(&shared) && target.is_some_and(|it| it.is_within(&shared));
        (!is_allowed).then(|| format!("{key} may not use the secrets of the namespace {shared}"))
    }

    /// Whether it may manage a namespace.
    pub fn covers(&self, namespace: &Namespace) -> bool {
        let (place, mut chain) = (Some(std::slice::from_ref(namespace)), self.chain.iter());
        !self.is_orphaned && chain.all(|(_, it)| it.missing_for_namespaces(place).is_none())
    }
}
