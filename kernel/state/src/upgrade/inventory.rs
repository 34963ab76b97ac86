//! Surveys the binaries that nodes run and the cluster's health, for upgrades.

use kelson_model::agent::AgentState;
use kelson_model::cluster::{BINARY_DIGEST_ATTRIBUTE, ProgramName, UpgradeNode};
use kelson_model::id::{AgentId, MemberId};
use kelson_model::object::{Health, ObjectKey};

use super::target::{UpgradeTarget, is_older};
use crate::record::MemberRecord;
use crate::record::upgrade::Upgrade;
use crate::state::State;

/// The nodes, grouped by whether they run the target.
#[derive(Debug, Default)]
pub(super) struct NodeInventory {
    /// Members that do not run it.
    pub(super) members: Vec<MemberId>,
    /// Ready agents that do not run it.
    pub(super) agents: Vec<AgentId>,
    /// Those agents whose version is newer than the kernel's target.
    pub(super) ahead: Vec<AgentId>,
    /// The number of ready agents that run it.
    pub(super) done: u64,
    /// The number of unreachable agents that run it and that the upgrade may have broken: it
    /// installed their binary, or they were ready when its specification arrived.
    pub(super) lost: u64,
    /// The number of unreachable agents that do not run it.
    pub(super) away: u64,
    /// All unreachable agents, whichever binary they last reported.
    pub(super) unreachable: Vec<AgentId>,
    /// The number of agents without a pinned signer.
    pub(super) manual: u64,
}

impl NodeInventory {
    pub(super) fn new(state: &State, target: &UpgradeTarget, upgrade: &Upgrade) -> Self {
        let binaries = &target.binaries;
        let has_begun = upgrade.open.as_ref().is_some_and(|open| open.has_begun);
        let binary = upgrade.binary(&binaries.agents.digest);
        let was_upgraded = |lost| match &upgrade.settled {
            Some(settled) => settled.binaries.agents != binaries.agents,
            // Agents' earlier binaries are not recorded, but none got this one before it was
            // signed.
            None => {
                has_begun && binary.is_some_and(|it| it.signed.signed_at <= state.wall_at(lost))
            }
        };
        let mut inventory = Self::default();
        let members = state.joined_members().map(|member| member.id);
        // The state still has the reports that this step has dropped.
        let is_stale = |id: &MemberId| {
            !upgrade.members.contains_key(id)
                || !state.runs(UpgradeNode::Member(*id), &binaries.kernel)
        };
        inventory.members.extend(members.filter(is_stale));
        let (wanted, digest) = (&binaries.agents, binaries.agents.digest.to_string());
        for agent in state.agents.values() {
            let version = &agent.description.version;
            let is_target = |own: &String| *own == digest && *version == wanted.version;
            match (
                agent.description.attributes.get(BINARY_DIGEST_ATTRIBUTE),
                agent.state,
            ) {
                (_, AgentState::Gone) => {}
                (None, _) => inventory.manual += 1,
                (Some(own), AgentState::Ready) if is_target(own) => inventory.done += 1,
                (Some(own), AgentState::Unreachable) if is_target(own) => {
                    let since = agent.state_since;
                    inventory.lost += u64::from(was_upgraded(since) || since >= target.since);
                    inventory.unreachable.push(agent.id);
                }
                (Some(_), AgentState::Unreachable) => {
                    inventory.away += 1;
                    inventory.unreachable.push(agent.id);
                }
                (Some(_), AgentState::Ready) => {
                    inventory.agents.push(agent.id);
                    let is_ahead = is_older(&binaries.kernel.version, version);
                    inventory.ahead.extend(is_ahead.then_some(agent.id));
                }
            }
        }
        inventory
    }
}

impl State {
    /// The members that have joined and were not removed.
    pub(super) fn joined_members(&self) -> impl Iterator<Item = &MemberRecord> {
        let active = self.active_members().map(AsRef::as_ref);
        active.filter(|member| !member.description.version.is_empty())
    }

    /// The binary that a node last reported.
    pub(super) fn binary_of(&self, node: UpgradeNode) -> Option<ProgramName> {
        let (version, digest) = match node {
            UpgradeNode::Member(id) => (
                &self.members.get(&id)?.description.version,
                self.upgrade.as_ref()?.members.get(&id)?.clone(),
            ),
            UpgradeNode::Agent(id) => {
                let description = &self.agents.get(&id)?.description;
                (
                    &description.version,
                    description
                        .attributes
                        .get(BINARY_DIGEST_ATTRIBUTE)?
                        .parse()
                        .ok()?,
                )
            }
        };
        let version = version.clone();
        Some(ProgramName { version, digest })
    }

    /// Whether a member must report its binary, for the first time or again.
    pub fn awaits_binary_report(&self, id: MemberId) -> bool {
        let upgrade = self.upgrade.as_ref();
        upgrade.is_none_or(|it| !it.members.contains_key(&id))
            && self.node_label(UpgradeNode::Member(id)).is_some()
    }

    pub(super) fn runs(&self, node: UpgradeNode, binary: &ProgramName) -> bool {
        self.binary_of(node).as_ref() == Some(binary)
    }

    pub(super) fn is_ready(&self, agent: AgentId) -> bool {
        let known = self.agents.get(&agent);
        known.is_some_and(|agent| agent.state == AgentState::Ready)
    }

    /// A node's display name, such as `agt_7 (rack-3)`; `None` if it has left permanently.
    pub(crate) fn node_label(&self, node: UpgradeNode) -> Option<String> {
        let name = match node {
            UpgradeNode::Member(id) => {
                let member = self.members.get(&id).filter(|it| !it.is_removed());
                &member?.description.name
            }
            UpgradeNode::Agent(id) => {
                let agent = self.agents.get(&id);
                let agent = agent.filter(|it| it.state != AgentState::Gone);
                &agent?.description.name
            }
        };
        Some(format!("{node} ({name})"))
    }

    /// The workloads that their schedulers report as degraded.
    pub(super) fn degraded(&self) -> impl Iterator<Item = &ObjectKey> {
        let all = self.objects.values();
        let degraded = all.filter(|it| it.status.health == Health::Degraded && !it.is_removed);
        degraded.map(|object| &object.key)
    }
}
