//! Resolves and validates the binaries that a Cluster specifies.
//!
//! A committer can choose only binaries that the signer has signed and an administrator has
//! uploaded. A version below the soaked one must have been signed again since.

use std::cmp::Ordering;

use kelson_model::cluster::{CLUSTER, ClusterSpec, Program, ProgramName};
use kelson_model::object::DriftPolicy;
use kelson_model::time::ClusterTime;
use semver::Version;

use crate::object::Object;
use crate::record::upgrade::{ClusterBinaries, Upgrade, UpgradeCondition, UpgradePhase};
use crate::state::State;

/// The binaries to run, and the pace of the upgrade.
pub(super) struct UpgradeTarget {
    pub(super) binaries: ClusterBinaries,
    pub(super) spec: ClusterSpec,
    pub(super) drift: DriftPolicy,
    /// When the specification arrived or was last retried.
    pub(super) since: ClusterTime,
}

/// Whether one version precedes another; `false` if either is invalid.
pub(super) fn is_older(one: &str, other: &str) -> bool {
    let both = Version::parse(one).ok().zip(Version::parse(other).ok());
    both.is_some_and(|(one, other)| one.cmp_precedence(&other) == Ordering::Less)
}

pub(super) fn selects_binaries(cluster: &Object) -> bool {
    let has = |field| cluster.spec.pointer(field).is_some();
    has("/kernel") || !has("/network") && !has("/backup")
}

impl State {
    /// The Cluster objects that select binaries. Others only have `network` or `backup`.
    pub(crate) fn versioned_clusters(&self) -> impl Iterator<Item = &Object> {
        let all = self.objects_of_kind(CLUSTER).map(|(_, it)| it.as_ref());
        all.filter(|it| selects_binaries(it))
    }

    /// The single Cluster object that selects binaries.
    pub(crate) fn cluster_object(&self) -> Result<&Object, UpgradeCondition> {
        let mut all = self.versioned_clusters().map(|it| (&it.key, it));
        match (all.next(), all.next()) {
            (Some((_, only)), None) => Ok(only),
            (Some((one, _)), Some((other, _))) => Err(UpgradePhase::Refused.because(format!(
                "{one} and {other} both set this cluster's version; remove one of them to allow upgrades"
            ))),
            (None, _) => Err(UpgradeCondition::default()),
        }
    }
}

impl UpgradeTarget {
    /// The target, or the reason why there is none.
    pub(super) fn resolve(state: &State, upgrade: &Upgrade) -> Result<Self, UpgradeCondition> {
        let object = state.cluster_object()?;
        if upgrade.members.is_empty() {
            return Err(UpgradePhase::NoSigner.because(
                "no member has a pinned signer for binaries, as under `kelson dev`: upgrades are disabled",
            ));
        }
        let spec = ClusterSpec::from_spec(&object.spec);
        let spec = spec.map_err(|wrong| UpgradePhase::Refused.because(wrong))?;
        let (kernel, agents) = (&spec.kernel, spec.agents.as_ref().unwrap_or(&spec.kernel));
        if is_older(&kernel.version, &agents.version) {
            return Err(UpgradePhase::Refused.because(format!(
                "agents would run {agents}, which is newer than the kernel's {kernel}"
            )));
        }
        check(state, upgrade, kernel, |soaked| &soaked.kernel)?;
        check(state, upgrade, agents, |soaked| &soaked.agents)?;
        let (kernel, agents) = (kernel.clone(), agents.clone());
        Ok(Self {
            binaries: ClusterBinaries { kernel, agents },
            spec,
            drift: object.lifecycle.drift,
            since: object.generation_since,
        })
    }
}

fn check(
    state: &State,
    upgrade: &Upgrade,
    name: &ProgramName,
    before: fn(&ClusterBinaries) -> &ProgramName,
) -> Result<(), UpgradeCondition> {
    let binary = upgrade.binary(&name.digest);
    let binary = binary.filter(|it| it.parts.iter().all(|part| state.blobs.contains_key(part)));
    let Some(signed) = binary.map(|it| &it.signed) else {
        return Err(UpgradePhase::Waiting.because(format!(
            "the members do not have {name}; upload it with `kelson cluster upload`"
        )));
    };
    if signed.name != *name {
        let message = format!("{name} is signed as version {}", signed.name.version);
        return Err(UpgradePhase::Refused.because(message));
    }
    let Some(settled) = &upgrade.settled else {
        return Ok(());
    };
    let soaked = before(&settled.binaries);
    let is_signed_later = |it: &Program| it.signed.signed_at > signed.signed_at;
    let how = if is_older(&name.version, &soaked.version) && signed.signed_at <= settled.at {
        "is older than"
    } else if upgrade.binary(&soaked.digest).is_some_and(is_signed_later) {
        // Signing another binary later is how a release is withdrawn.
        "was signed before"
    } else {
        return Ok(());
    };
    Err(UpgradePhase::Refused.because(format!(
        "{name} {how} {soaked}, which has soaked; to use it, sign and upload it again"
    )))
}
