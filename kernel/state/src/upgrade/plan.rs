//! Computes the next steps of an upgrade from the state, the leader's view of the members, and the
//! time.
//!
//! *Flow:* a selected node downloads and tests the binary and is released to restart. It is done
//! when it has stayed up for a while and, if it is a member, has installed the binary. Members go
//! first, the leader last, and then agents. After the soak, the cluster adopts the version that
//! they support. *Guarantees:* one member is upgraded at a time, across leader changes. It is
//! released only while all others are reachable, and never while it leads others. No node is
//! released after a failure. *Limits:* a cluster of one or two members has no quorum while one
//! restarts.

use kelson_model::cluster::{ClusterSpec, UpgradeNode};
use kelson_model::id::MemberId;
use kelson_model::object::DriftPolicy;
use kelson_model::quantity::Millis;
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;

use super::inventory::NodeInventory;
use super::target::{UpgradeTarget, is_older};
use crate::record::upgrade::{
    ActiveUpgrade, NodeUpgrade, NodeUpgradeStep, Settled, Upgrade, UpgradeCondition, UpgradePhase,
};
use crate::state::State;

/// Maximum number of nodes or workloads named in a message.
const MAX_LISTED: usize = 3;

/// The next steps of an upgrade.
#[derive(Debug, Default)]
pub struct UpgradePlan {
    /// The new stored state.
    pub upgrade: Upgrade,
    /// The events to emit, as reason and message.
    pub events: Vec<(&'static str, String)>,
    /// The cluster version to adopt.
    pub version: Option<u32>,
    /// The candidates for a leadership transfer, if the leader is the next member to upgrade.
    pub successors: Vec<MemberId>,
    /// The member that this plan newly allows to restart, after it was prepared or held.
    pub released_member: Option<MemberId>,
}

impl UpgradePlan {
    /// Whether it changes anything and so needs an entry.
    pub fn changes(&self, state: &State) -> bool {
        self.version.is_some() || self.upgrade != state.upgrade_or_default()
    }
}

/// Plans every step that is due.
pub fn plan_upgrade(state: &State, view: &AdvanceUpgrade, now: ClusterTime) -> UpgradePlan {
    let mut upgrade = state.upgrade_or_default();
    let living = upgrade.members.into_iter();
    let is_living = |id| state.node_label(UpgradeNode::Member(id)).is_some();
    upgrade.members = living.filter(|(id, _)| is_living(*id)).collect();
    let mut plan = Planner {
        state,
        view,
        now,
        next: UpgradePlan {
            upgrade,
            ..UpgradePlan::default()
        },
    };
    plan.sync_specification();
    let target = UpgradeTarget::resolve(state, &plan.next.upgrade);
    plan.advance_replacements(target.as_ref().ok());
    plan.next.upgrade.condition = match &target {
        Ok(target) => plan.advance(target),
        Err(condition) => condition.clone(),
    };
    plan.pause_deadlines(target.as_ref().ok());
    let before = state
        .upgrade
        .as_deref()
        .and_then(Upgrade::restartable_member);
    let after = plan.next.upgrade.restartable_member();
    plan.next.released_member = after.filter(|_| after != before);
    plan.next
}

struct Planner<'a> {
    state: &'a State,
    view: &'a AdvanceUpgrade,
    now: ClusterTime,
    next: UpgradePlan,
}

impl Planner<'_> {
    fn is_reachable(&self, node: UpgradeNode) -> bool {
        match node {
            UpgradeNode::Member(id) => self.view.present.contains(&id),
            UpgradeNode::Agent(id) => self.state.is_ready(id),
        }
    }

    fn leads_others(&self, node: UpgradeNode) -> bool {
        node == UpgradeNode::Member(self.view.leader) && self.state.joined_members().count() > 1
    }

    fn node_label(&self, node: UpgradeNode) -> String {
        let known = self.state.node_label(node);
        known.unwrap_or_else(|| node.to_string())
    }

    fn count_degraded(&self) -> u64 {
        u64::try_from(self.state.degraded().count()).unwrap_or(u64::MAX)
    }

    /// A changed specification resets the halt and the health baseline, because its author has seen
    /// the current state.
    fn sync_specification(&mut self) {
        let spec = self.state.cluster_object().ok().map(|it| it.spec.digest());
        if self.next.upgrade.spec == spec {
            return;
        }
        let degraded = self.count_degraded();
        let upgrade = &mut self.next.upgrade;
        let open = upgrade
            .open
            .take()
            .filter(|open| open.has_begun || spec.is_some());
        upgrade.open = open.map(|open| ActiveUpgrade { degraded, ..open });
        if spec.is_none() && upgrade.open.is_some() {
            let message = "an upgrade requires exactly one Cluster object: nodes keep their binaries, and the cluster version is not raised until an upgrade has soaked";
            self.next.events.push(("UpgradeLeft", message.to_owned()));
        }
        (upgrade.spec, upgrade.halt) = (spec, None);
        for replacement in std::mem::take(&mut upgrade.replacements) {
            match replacement.is_overdue(self.now) {
                true => upgrade.abandon(&replacement),
                false => upgrade.replacements.push(replacement),
            }
        }
    }

    fn advance_replacements(&mut self, target: Option<&UpgradeTarget>) {
        for mut replacement in std::mem::take(&mut self.next.upgrade.replacements) {
            let Some(label) = self.state.node_label(replacement.node) else {
                continue;
            };
            let node = replacement.node;
            let is_back = self.is_reachable(node) && self.state.runs(node, &replacement.binary);
            if replacement.step == NodeUpgradeStep::Held && is_back {
                replacement.release(self.now, deadline(target));
            }
            let binary = &replacement.binary;
            let is_wanted = target.is_some_and(|it| it.binaries.for_node(node) == binary);
            if replacement.is_overdue(self.now) && self.next.upgrade.halt.is_some() {
                // Keep it until an operator intervenes: a node whose order disappears keeps the
                // binary it runs.
                self.next.upgrade.replacements.push(replacement);
                continue;
            }
            let installs =
                replacement.step == NodeUpgradeStep::Installing && self.state.runs(node, binary);
            if installs || replacement.step == NodeUpgradeStep::Held {
                // The node's own report ends `Installing`, even after a restart. `pause_deadlines`
                // ends `Held`.
            } else if replacement.is_released() {
                let since = match replacement.step {
                    NodeUpgradeStep::Restarted(since) => since,
                    NodeUpgradeStep::Fetching
                    | NodeUpgradeStep::Prepared
                    | NodeUpgradeStep::Restarting
                    | NodeUpgradeStep::Held
                    | NodeUpgradeStep::Installing => self.now,
                };
                // A commit can shorten a duration that was set by mistake.
                let stay = replacement.min_healthy_time;
                let stay = target.map_or(stay, |it| it.spec.min_healthy_time.min(stay));
                if is_back && self.now >= since.after(stay) {
                    if let UpgradeNode::Member(_) = node {
                        let message = format!("{label} runs {binary}");
                        self.next.events.push(("MemberUpgraded", message));
                        replacement.step = NodeUpgradeStep::Installing;
                        self.next.upgrade.replacements.push(replacement);
                    }
                    continue;
                }
                replacement.step = match is_back {
                    true => NodeUpgradeStep::Restarted(since),
                    false => NodeUpgradeStep::Restarting,
                };
            } else if !is_wanted || is_back || !self.is_reachable(node) || self.leads_others(node) {
                // It has changed nothing yet, and is selected again if needed.
                continue;
            }
            let late = match replacement.step {
                NodeUpgradeStep::Fetching => Some("has not downloaded and tested"),
                NodeUpgradeStep::Restarting | NodeUpgradeStep::Restarted(_) => {
                    Some("has not restarted and stayed up with")
                }
                NodeUpgradeStep::Installing => Some("has not installed"),
                NodeUpgradeStep::Prepared | NodeUpgradeStep::Held => None,
            };
            match late.filter(|_| self.now >= replacement.until) {
                Some(late) if is_wanted => {
                    let why = format!("{label} {late} {binary} in time");
                    let event = self.next.upgrade.halt_for(&why);
                    self.next.events.push(event);
                    self.next.upgrade.replacements.push(replacement);
                }
                Some(_) => self.next.upgrade.abandon(&replacement),
                None => self.next.upgrade.replacements.push(replacement),
            }
        }
    }

    /// Pauses the deadline of a released node that may not restart now and still runs its old
    /// binary. The deadline restarts afterwards, because the node may have begun restarting just
    /// before the pause.
    fn pause_deadlines(&mut self, target: Option<&UpgradeTarget>) {
        let mut replacements = std::mem::take(&mut self.next.upgrade.replacements);
        for replacement in replacements.iter_mut().filter(|it| it.is_released()) {
            let (node, binary) = (replacement.node, &replacement.binary);
            let is_held = !self.next.upgrade.condition.phase.allows_restart()
                && target.is_some_and(|it| it.binaries.for_node(node) == binary)
                && self.is_reachable(node)
                && !self.state.runs(node, binary);
            if is_held && !replacement.is_overdue(self.now) {
                replacement.step = NodeUpgradeStep::Held;
            } else if replacement.step == NodeUpgradeStep::Held {
                replacement.release(self.now, deadline(target));
            }
        }
        self.next.upgrade.replacements = replacements;
    }

    /// Cancels the upgrades of nodes that have not been released.
    fn cancel_unreleased(&mut self) {
        self.next
            .upgrade
            .replacements
            .retain(NodeUpgrade::is_released);
    }

    fn advance(&mut self, target: &UpgradeTarget) -> UpgradeCondition {
        if let Some(why) = self.next.upgrade.halt.clone() {
            self.cancel_unreleased();
            return UpgradePhase::Halted.because(format!(
                "{why}; the upgrade is halted until the Cluster changes or you run `kelson cluster retry`"
            ));
        }
        let settled = self.next.upgrade.settled.as_ref();
        let is_new = settled.is_none_or(|it| it.binaries != target.binaries);
        self.open(target, is_new);
        let inventory = NodeInventory::new(self.state, target, &self.next.upgrade);
        let is_done = inventory.members.is_empty() && inventory.agents.is_empty();
        if is_done && self.next.upgrade.replacements.is_empty() {
            return self.soak(target, is_new, &inventory);
        }
        let is_drift = self.next.upgrade.open.is_none();
        if is_drift && target.drift == DriftPolicy::Report && !is_done {
            self.cancel_unreleased();
            return UpgradePhase::Drift.because(self.drift(&inventory));
        }
        if let Some(why) = self.blocker(is_new, &inventory) {
            return UpgradePhase::Waiting.because(why);
        }
        let is_elected = |it: &NodeUpgrade| {
            matches!(it.step, NodeUpgradeStep::Restarting | NodeUpgradeStep::Held)
                && it.binary == target.binaries.kernel
                && self.leads_others(it.node)
        };
        if self.next.upgrade.replacements.iter().any(is_elected) {
            self.transfer_leadership();
            let leader = self.node_label(UpgradeNode::Member(self.view.leader));
            return UpgradePhase::Waiting
                .because(format!("{leader} transfers leadership before its upgrade"));
        }
        self.release_prepared(&target.spec);
        self.select_nodes(target, &inventory, is_drift);
        let replacements = self.next.upgrade.replacements.iter();
        let doing = match replacements.len() {
            0 => "the leader is transferring leadership".to_owned(),
            _ => format!(
                "upgrading {}",
                list(replacements.map(|it| self.node_label(it.node)))
            ),
        };
        if is_drift && !is_done {
            return UpgradePhase::Drift.because(format!("{}; {doing}", self.drift(&inventory)));
        }
        let count = |left: usize| u64::try_from(left).unwrap_or(u64::MAX);
        UpgradePhase::Replacing.because(format!(
            "{} and {} are left; {doing}",
            pluralize(count(inventory.members.len()), "member"),
            pluralize(count(inventory.agents.len()), "agent"),
        ))
    }

    /// Records the upgrade's target. A rollback to the soaked binaries is an upgrade too, once any
    /// node has left them.
    fn open(&mut self, target: &UpgradeTarget, is_new: bool) {
        let open = self.next.upgrade.open.as_ref();
        if open.is_some_and(|open| open.binaries == target.binaries) {
            return;
        }
        let has_begun = open.is_some_and(|open| open.has_begun);
        self.next.upgrade.open = (is_new || has_begun).then(|| ActiveUpgrade {
            binaries: target.binaries.clone(),
            degraded: self.count_degraded(),
            has_begun,
            soaks_since: None,
        });
    }

    /// Why no node may be released and no soak may end. Poor health blocks a new version, but never
    /// a rollback.
    fn blocker(&self, is_new: bool, inventory: &NodeInventory) -> Option<String> {
        let upgrade = &self.next.upgrade;
        for id in self.state.joined_members().map(|member| member.id) {
            let member = UpgradeNode::Member(id);
            let mut replacements = upgrade.replacements.iter();
            let has_gone = replacements.any(|it| it.node == member && it.is_released());
            let label = self.node_label(member);
            if !self.is_reachable(member) && !has_gone {
                return Some(format!("{label} is unreachable or lagging"));
            }
            if !upgrade.members.contains_key(&id) {
                return Some(format!(
                    "{label} has not reported its binary; check that it has a pinned signer"
                ));
            }
        }
        let before = upgrade.open.as_ref().filter(|_| is_new)?.degraded;
        let degraded = self.count_degraded();
        let worse = (degraded > before).then(|| {
            let some = list(self.state.degraded().map(ToString::to_string));
            format!(
                "more workloads are degraded than the {before} at the start of the upgrade: {some}"
            )
        });
        // A binary may hang only after its upgrade is done. One node in ten may be down for other
        // reasons.
        let lost = (inventory.lost.saturating_mul(10) > inventory.done).then(|| {
            let lost = pluralize(inventory.lost, "agent");
            format!("{lost} with the new binary cannot be reached; see `kelson agents`")
        });
        worse
            .or(lost)
            .or_else(|| self.state.losses().limit_message())
    }

    fn transfer_leadership(&mut self) {
        let present = self.view.present.iter().copied();
        self.next.successors = present.filter(|id| *id != self.view.leader).collect();
    }

    fn release_prepared(&mut self, spec: &ClusterSpec) {
        let upgrade = &mut self.next.upgrade;
        let replacements = upgrade.replacements.iter_mut();
        for replacement in
            replacements.filter(|replacement| replacement.step == NodeUpgradeStep::Prepared)
        {
            replacement.release(self.now, spec.deadline);
            if let Some(open) = &mut upgrade.open {
                open.has_begun = true;
            }
        }
    }

    fn select_nodes(&mut self, target: &UpgradeTarget, inventory: &NodeInventory, is_drift: bool) {
        let replacements = &self.next.upgrade.replacements;
        if replacements
            .iter()
            .any(|it| matches!(it.node, UpgradeNode::Member(_)))
        {
            return;
        }
        // An agent may be older than its kernel but never newer, so agents go first in a rollback.
        let mut versions = self
            .state
            .joined_members()
            .map(|it| &it.description.version);
        let agents = match versions.any(|it| is_older(it, &target.binaries.agents.version)) {
            _ if inventory.members.is_empty() => inventory.agents.as_slice(),
            true => &[],
            false => &inventory.ahead,
        };
        let chosen: Vec<UpgradeNode> = if !agents.is_empty() {
            // The first agent goes alone, as a canary.
            let on_trial = replacements
                .iter()
                .filter(|it| matches!(it.step, NodeUpgradeStep::Restarted(_)));
            let concurrency =
                match u64::try_from(on_trial.count()).is_ok_and(|it| inventory.done > it) {
                    true => target
                        .spec
                        .agents_at_once
                        .min(ClusterSpec::MAX_AGENTS_AT_ONCE),
                    false => 1,
                };
            let agents = agents.iter().copied().map(UpgradeNode::Agent);
            let waiting = agents.filter(|agent| replacements.iter().all(|it| it.node != *agent));
            waiting
                .take(concurrency.saturating_sub(replacements.len()))
                .collect()
        } else if replacements.is_empty() {
            let mut members = inventory.members.iter().copied().map(UpgradeNode::Member);
            let follower = members.find(|member| !self.leads_others(*member));
            if follower.is_none() && !inventory.members.is_empty() {
                self.transfer_leadership();
            }
            follower.into_iter().collect()
        } else {
            Vec::new()
        };
        for node in chosen {
            let binary = target.binaries.for_node(node).clone();
            if is_drift {
                let message = format!(
                    "{}, and is being upgraded to {binary}",
                    self.describe_binary(node)
                );
                self.next.events.push(("ProgramDrift", message));
            }
            self.next.upgrade.replacements.push(NodeUpgrade {
                node,
                binary,
                assigned_at: self.now,
                step: NodeUpgradeStep::Fetching,
                until: self.now.after(target.spec.deadline),
                min_healthy_time: target.spec.min_healthy_time,
            });
        }
    }

    /// Runs the soak, once all reachable nodes have the target.
    fn soak(
        &mut self,
        target: &UpgradeTarget,
        is_new: bool,
        inventory: &NodeInventory,
    ) -> UpgradeCondition {
        let binaries = &target.binaries;
        let mut run = format!(
            "members run {}, and agents {}",
            binaries.kernel, binaries.agents
        );
        for (count, others) in [
            (inventory.away, "unreachable with another binary"),
            (
                inventory.manual,
                "without a signer, to be upgraded manually",
            ),
        ] {
            if count > 0 {
                run.push_str(&format!("; {} {others}", pluralize(count, "agent")));
            }
        }
        let silent = self.unreachable_nodes(inventory);
        if !silent.is_empty() {
            run.push_str(&format!("; not heard from: {silent}"));
        }
        if let Some(open) = &mut self.next.upgrade.open {
            let since = *open.soaks_since.get_or_insert(self.now);
            let end = since.after(target.spec.soak);
            if self.now < end {
                let end = self.state.wall_at(end);
                return UpgradePhase::Soaking
                    .because(format!("{run}; rollback is possible until {end}"));
            }
            if let Some(why) = self.blocker(is_new, inventory) {
                return UpgradePhase::Waiting.because(format!("the soak period cannot end: {why}"));
            }
            self.next.upgrade.open = None;
            self.next.upgrade.settled = Some(Settled {
                binaries: binaries.clone(),
                at: self.state.wall_at(self.now),
            });
            self.next.events.push(("UpgradeSoaked", run.clone()));
        }
        let known = self.state.joined_members();
        let known = known.map(|member| member.description.supports.newest).min();
        self.next.version = known.filter(|known| *known > self.state.cluster_version);
        UpgradePhase::Settled.because(run)
    }

    /// Lists the nodes whose binary is uncertain. One whose upgrade was abandoned may hang in the
    /// new binary without having reported it. Members count only during a soak, after which the
    /// leader stops polling them.
    fn unreachable_nodes(&self, inventory: &NodeInventory) -> String {
        let members = self
            .state
            .joined_members()
            .map(|it| UpgradeNode::Member(it.id));
        let members =
            members.filter(|it| self.next.upgrade.open.is_some() && !self.is_reachable(*it));
        let agents = inventory
            .unreachable
            .iter()
            .copied()
            .map(UpgradeNode::Agent);
        list(members.chain(agents).map(|it| self.node_label(it)))
    }

    fn drift(&self, inventory: &NodeInventory) -> String {
        let members = inventory.members.iter().copied().map(UpgradeNode::Member);
        let agents = inventory.agents.iter().copied().map(UpgradeNode::Agent);
        list(members.chain(agents).map(|it| self.describe_binary(it)))
    }

    fn describe_binary(&self, node: UpgradeNode) -> String {
        let runs = self.state.binary_of(node).map(|it| it.to_string());
        let runs = runs.as_deref().unwrap_or("an unknown version");
        format!("{} runs {runs}", self.node_label(node))
    }
}

/// The time allowed per node; zero if there is no target.
fn deadline(target: Option<&UpgradeTarget>) -> Millis {
    target.map_or(Millis(0), |it| it.spec.deadline)
}

/// The first few, and whether there are more.
fn list(mut all: impl Iterator<Item = String>) -> String {
    let first: Vec<String> = all.by_ref().take(MAX_LISTED).collect();
    let more = all.next().map_or("", |_| ", and more");
    format!("{}{more}", first.join(", "))
}

/// The leader's view of the members. The resulting steps are computed when it is applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdvanceUpgrade {
    /// The leader.
    pub leader: MemberId,
    /// The reachable voters that have caught up, including the leader.
    pub present: Vec<MemberId>,
}
