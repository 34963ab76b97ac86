//! Queries about the upgrade in progress.

use kelson_model::cluster::{CLUSTER, ReplacementAnswer, ReplacementOrder, UpgradeNode};
use kelson_model::object::{Health, RolloutState};

use crate::object::Object;
use crate::record::upgrade::{
    NodeUpgrade, NodeUpgradeStep, Upgrade, UpgradeCondition, UpgradePhase,
};
use crate::state::State;

impl State {
    /// A node's upgrade in progress, if any.
    pub fn replacement_of(&self, node: UpgradeNode) -> Option<&NodeUpgrade> {
        let mut all = self.upgrade.as_ref()?.replacements.iter();
        all.find(|it| it.node == node)
    }

    /// The nodes being upgraded.
    pub fn upgrading_nodes(&self) -> Vec<UpgradeNode> {
        let all = self.upgrade.iter().flat_map(|it| &it.replacements);
        all.map(|it| it.node).collect()
    }

    /// The upgrade instructions for a node.
    pub fn upgrade_order_for(&self, node: UpgradeNode) -> ReplacementAnswer {
        // A node installs the binary when its order disappears. One that has reverted to the old
        // binary needs the order to report its failure.
        let replacement = self.replacement_of(node);
        let replacement = replacement
            .filter(|it| it.step != NodeUpgradeStep::Installing || !self.runs(node, &it.binary));
        let order = replacement.and_then(|replacement| {
            let upgrade = self.upgrade.as_ref()?;
            let program = upgrade.binary(&replacement.binary.digest)?;
            let named = upgrade.target_binaries();
            Some(ReplacementOrder {
                given: replacement.assigned_at,
                program: program.signed.clone(),
                cluster_version: matches!(node, UpgradeNode::Member(_))
                    .then_some(self.cluster_version),
                may_go: upgrade.may_restart(replacement),
                // Withdraw only if that cannot halt the upgrade. Otherwise the order ends at its
                // deadline.
                is_withdrawn: named.is_none_or(|it| !it.contains(&replacement.binary.digest)),
                patience: replacement.until.since(self.time),
            })
        });
        let runs = self.binary_of(node).map(|name| name.digest);
        ReplacementAnswer {
            runs: runs.filter(|_| match node {
                // A member answers for itself, and only once it has caught up.
                UpgradeNode::Member(_) => true,
                UpgradeNode::Agent(id) => self.is_ready(id),
            }),
            order,
            is_unmanaged: !self.selects_binaries(),
        }
    }

    /// Whether a Cluster names a binary, or an upgrade has not soaked.
    fn selects_binaries(&self) -> bool {
        let mut specs = self.objects_of_kind(CLUSTER).map(|(_, it)| it.spec.value());
        specs.any(|it| it.get("kernel").is_some())
            || self.upgrade.as_ref().is_some_and(|it| it.open.is_some())
    }

    /// Whether the cluster version waits for a soak instead of rising as soon as all members
    /// support it.
    pub fn is_version_held(&self) -> bool {
        self.upgrade.as_ref().is_some_and(|upgrade| {
            let is_declared = self.versioned_clusters().next().is_some();
            // It reports the new binary's versions, but may still restart with the old one.
            let is_unconfirmed =
                |it: &NodeUpgrade| matches!(it.node, UpgradeNode::Member(_)) && it.is_released();
            upgrade.open.as_ref().is_some_and(|open| open.has_begun)
                || upgrade.replacements.iter().any(is_unconfirmed)
                || is_declared && !upgrade.members.is_empty()
        })
    }

    /// Whether neither time nor member reachability can make an upgrade step due.
    pub fn is_upgrade_idle(&self) -> bool {
        self.upgrade.as_ref().is_none_or(|it| {
            let idle_phases = [
                UpgradePhase::Settled,
                UpgradePhase::NoSigner,
                UpgradePhase::Refused,
                UpgradePhase::Halted,
            ];
            it.replacements.is_empty() && idle_phases.contains(&it.condition.phase)
        })
    }

    /// Whether the leader must run the upgrade loop.
    pub fn has_upgrades(&self) -> bool {
        let is_busy = |it: &Upgrade| it.spec.is_some() || !it.replacements.is_empty();
        self.upgrade.as_deref().is_some_and(is_busy) || self.versioned_clusters().next().is_some()
    }

    /// A Cluster's health, reason, message and rollout state.
    pub(crate) fn cluster_health(
        &self,
        object: &Object,
    ) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
        if !super::target::selects_binaries(object) {
            return (Health::Healthy, None, None, None);
        }
        let tracked = self.upgrade.as_ref();
        let tracked = tracked.filter(|it| it.spec == Some(object.spec.digest()));
        let UpgradeCondition { phase, message } = match (self.cluster_object(), tracked) {
            (Err(condition), _) => condition,
            (Ok(_), Some(upgrade)) => upgrade.condition.clone(),
            (Ok(_), None) => UpgradePhase::Waiting.because("the leader has not processed it yet"),
        };
        let (health, reason, rollout) = phase.shown();
        let reason = reason.map(str::to_owned);
        (health, reason, Some(message), Some(rollout))
    }
}
