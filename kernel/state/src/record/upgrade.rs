//! The stored progress of a cluster upgrade.

use imbl::OrdMap;
use kelson_model::cluster::{Program, ProgramName, UpgradeNode};
use kelson_model::id::{Digest, MemberId};
use kelson_model::object::{Health, RolloutState};
use kelson_model::quantity::Millis;
use kelson_model::time::{ClusterTime, WallTime};

/// The stored state of cluster upgrades.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Upgrade {
    /// The uploaded binaries, newest last; at most [`Upgrade::RETAINED_BINARIES`].
    pub binaries: Vec<Program>,
    /// The binary of each member that has a pinned signer.
    pub members: OrdMap<MemberId, Digest>,
    /// The digest of the tracked specification; `None` unless there is exactly one Cluster.
    pub spec: Option<Digest>,
    /// The nodes being upgraded: one member, or some agents.
    pub replacements: Vec<NodeUpgrade>,
    /// Why no further node is upgraded until the specification changes or a user retries.
    pub halt: Option<String>,
    /// The upgrade that has not soaked yet.
    pub open: Option<ActiveUpgrade>,
    /// The binaries that last completed a soak.
    pub settled: Option<Settled>,
    /// The status shown to users.
    pub condition: UpgradeCondition,
}

/// The binaries of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterBinaries {
    /// The members' binary.
    pub kernel: ProgramName,
    /// The agents' binary.
    pub agents: ProgramName,
}

/// An upgrade that can still be rolled back.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActiveUpgrade {
    /// Its target.
    pub binaries: ClusterBinaries,
    /// The number of degraded workloads when the specification arrived.
    pub degraded: u64,
    /// Whether any node has been released to restart.
    pub has_begun: bool,
    /// Since when all nodes have run the target without a member restarting.
    pub soaks_since: Option<ClusterTime>,
}

/// Binaries that have completed their soak.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settled {
    /// The binaries.
    pub binaries: ClusterBinaries,
    /// When the soak ended. A downgrade needs a later signature.
    pub at: WallTime,
}

/// The upgrade of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeUpgrade {
    /// The node.
    pub node: UpgradeNode,
    /// Its target binary.
    pub binary: ProgramName,
    /// When it was assigned, which also identifies it.
    pub assigned_at: ClusterTime,
    /// Its progress.
    pub step: NodeUpgradeStep,
    /// Its deadline, which does not apply while it is prepared or held.
    pub until: ClusterTime,
    /// The longest that it must stay up after restarting.
    pub min_healthy_time: Millis,
}

/// The progress of a node's upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeUpgradeStep {
    /// It is downloading and testing the binary.
    Fetching,
    /// It is waiting for permission to restart.
    Prepared,
    /// It was released to restart, and may be down.
    Restarting,
    /// It was released but may not restart now, and still runs its old binary. Its deadline is
    /// paused.
    Held,
    /// It has run the new binary since this time.
    Restarted(ClusterTime),
    /// A member has stayed up, and now installs the binary and reports it again. Until then it
    /// would restart with the old binary, which may not support the next cluster version.
    Installing,
}

/// The status of a Cluster, as shown to users.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UpgradeCondition {
    /// The phase.
    pub phase: UpgradePhase,
    /// A one-sentence explanation.
    pub message: String,
}

/// The phase of a cluster upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UpgradePhase {
    /// All nodes run the target, which has soaked.
    #[default]
    Settled,
    /// No member has a signer pinned.
    NoSigner,
    /// The target is not permitted.
    Refused,
    /// It is blocked, and continues automatically.
    Waiting,
    /// Nodes are being upgraded.
    Replacing,
    /// A node has failed.
    Halted,
    /// All nodes run the target, and rollback is still possible.
    Soaking,
    /// Some nodes do not run the soaked binaries.
    Drift,
}

impl UpgradePhase {
    /// Whether a released node may still restart.
    pub(crate) fn allows_restart(self) -> bool {
        matches!(self, Self::Replacing | Self::Drift)
    }

    pub(crate) fn shown(self) -> (Health, Option<&'static str>, RolloutState) {
        use {Health as H, RolloutState as R};
        match self {
            Self::Settled => (H::Healthy, None, R::Complete),
            Self::NoSigner => (H::Suspended, Some("NoSigner"), R::Complete),
            Self::Refused => (H::Degraded, Some("Refused"), R::Paused),
            Self::Waiting => (H::Progressing, Some("Waiting"), R::Progressing),
            Self::Replacing => (H::Progressing, Some("Replacing"), R::Progressing),
            Self::Halted => (H::Degraded, Some("Halted"), R::Paused),
            Self::Soaking => (H::Healthy, Some("Soaking"), R::Complete),
            Self::Drift => (H::Progressing, Some("Drift"), R::Progressing),
        }
    }

    pub(crate) fn because(self, message: impl Into<String>) -> UpgradeCondition {
        UpgradeCondition {
            phase: self,
            message: kelson_model::text::message(&message.into()),
        }
    }
}

impl ClusterBinaries {
    pub(crate) fn for_node(&self, node: UpgradeNode) -> &ProgramName {
        match node {
            UpgradeNode::Member(_) => &self.kernel,
            UpgradeNode::Agent(_) => &self.agents,
        }
    }

    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.kernel.digest == *digest || self.agents.digest == *digest
    }
}

impl NodeUpgrade {
    /// Whether the node was released to restart, and so may be down.
    pub(crate) fn is_released(&self) -> bool {
        match self.step {
            NodeUpgradeStep::Restarting
            | NodeUpgradeStep::Held
            | NodeUpgradeStep::Restarted(_)
            | NodeUpgradeStep::Installing => true,
            NodeUpgradeStep::Fetching | NodeUpgradeStep::Prepared => false,
        }
    }

    /// Whether it was released and has missed its deadline.
    pub(crate) fn is_overdue(&self, now: ClusterTime) -> bool {
        self.is_released() && self.step != NodeUpgradeStep::Held && now >= self.until
    }

    /// Releases the node to restart, with a fresh deadline.
    pub(crate) fn release(&mut self, now: ClusterTime, deadline: Millis) {
        self.step = NodeUpgradeStep::Restarting;
        self.until = now.after(deadline).after(self.min_healthy_time);
    }
}

impl Upgrade {
    /// The number of retained binaries: the previous, current and next, for members and for agents.
    pub const RETAINED_BINARIES: usize = 6;

    /// The uploaded binary with this digest.
    pub fn binary(&self, digest: &Digest) -> Option<&Program> {
        let mut all = self.binaries.iter();
        all.find(|it| it.signed.name.digest == *digest)
    }

    /// The target of the active upgrade, else the soaked binaries.
    pub(crate) fn target_binaries(&self) -> Option<&ClusterBinaries> {
        let open = self.open.as_ref().map(|it| &it.binaries);
        open.or(self.settled.as_ref().map(|it| &it.binaries))
    }

    /// Whether a node may restart now. Since its release, another member may have gone down or a
    /// commit may have changed the target.
    pub(crate) fn may_restart(&self, replacement: &NodeUpgrade) -> bool {
        let named = self.target_binaries();
        let is_wanted =
            named.is_some_and(|it| *it.for_node(replacement.node) == replacement.binary);
        replacement.is_released()
            && self.halt.is_none()
            && self.condition.phase.allows_restart()
            && is_wanted
    }

    /// The member that may restart now.
    pub(crate) fn restartable_member(&self) -> Option<MemberId> {
        self.replacements
            .iter()
            .find_map(|replacement| match replacement.node {
                UpgradeNode::Member(id) => self.may_restart(replacement).then_some(id),
                UpgradeNode::Agent(_) => None,
            })
    }

    /// Halts the upgrade, and returns the event's reason and message. The first cause is retained.
    pub(crate) fn halt_for(&mut self, why: &str) -> (&'static str, String) {
        let why = kelson_model::text::message(why);
        self.halt.get_or_insert_with(|| why.clone());
        ("UpgradeHalted", why)
    }

    /// Abandons an overdue node upgrade. A member that reported a binary it has not installed would
    /// restart with the old one, so the cluster version waits for its next report.
    pub(crate) fn abandon(&mut self, replacement: &NodeUpgrade) {
        if let UpgradeNode::Member(id) = replacement.node
            && self.members.get(&id) == Some(&replacement.binary.digest)
        {
            self.members.remove(&id);
        }
    }
}
