//! The settings of the task network and the records of all nodes.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::agent::AgentState;
use kelson_model::discovery::Change;
use kelson_model::id::AgentId;
use kelson_model::task_network::{Block, NetworkSettings, NetworkView, Node, PUBLIC_KEY, ROUTED};
use kelson_state::State;
use kelson_state::endpoints::{host_of, ip_of};

use super::hosts::Hosts;

/// One version of them. Versions share structure.
#[derive(Clone, Default)]
pub(super) struct Nodes {
    network: Option<(NetworkSettings, u32)>,
    records: OrdMap<AgentId, Arc<Node>>,
    /// The XOR of the records' digests.
    pub(super) digest: u64,
    /// The address of the oldest task, while that is of an earlier range.
    anchor: Option<Ipv4Addr>,
}

impl Nodes {
    /// Updates the settings and these agents. Returns whether anything changed.
    pub(super) fn update(
        &mut self,
        state: &State,
        hosts: &mut Hosts,
        agents: impl Iterator<Item = AgentId>,
    ) -> bool {
        let network = state.task_network();
        let mut has_changed = self.network.replace((network.settings, network.id)) != self.network;
        let anchor = state
            .task_addresses
            .values()
            .next()
            .and_then(|address| match address {
                IpAddr::V4(it) if !network.settings.range.contains(*address) => Some(*it),
                _ => None,
            });
        let has_moved = std::mem::replace(&mut self.anchor, anchor) != anchor;
        for id in agents.chain(state.block_leases.keys().copied().take_while(|_| has_moved)) {
            let mut new = record(state, hosts, id, &network.settings);
            if let Some((node, anchor)) = new.as_mut().zip(anchor) {
                keep_own_address(&mut node.blocks, anchor);
            }
            if self.records.get(&id).map(AsRef::as_ref) != new.as_ref() {
                self.digest ^= new.as_ref().map_or(0, Node::digest);
                let old = match new {
                    Some(new) => self.records.insert(id, Arc::new(new)),
                    None => self.records.remove(&id),
                };
                self.digest ^= old.map_or(0, |it| it.digest());
                has_changed = true;
            }
        }
        has_changed
    }

    /// This version for a proxy that holds its records, and possibly other settings.
    pub(super) fn without_settings(&self) -> Self {
        Self {
            network: None,
            ..self.clone()
        }
    }

    /// Appends the changes that turn `old` into this version, for the proxy of an agent.
    pub(super) fn changes_since(&self, old: &Self, agent: AgentId, changes: &mut Vec<Change>) {
        changes.extend(old.records.diff(&self.records).map(|item| match item {
            DiffItem::Add(_, node) | DiffItem::Update { new: (_, node), .. } => {
                Change::PutNode(Node::clone(node))
            }
            DiffItem::Remove(id, _) => Change::RemoveNode(*id),
        }));
        if let Some((settings, id)) = self.network.filter(|_| self.network != old.network) {
            changes.push(Change::Network(NetworkView {
                settings,
                id,
                agent,
            }));
        }
    }
}

/// Puts the block nearest to the oldest task first. The node's own address, which its probes and
/// its ingress use, then stays in the range that works until a new one has replaced it.
fn keep_own_address(blocks: &mut [Block], anchor: Ipv4Addr) {
    blocks.sort_by_key(|block| match block.node_address() {
        IpAddr::V4(it) => (it.to_bits() ^ anchor.to_bits()).checked_ilog2(),
        IpAddr::V6(_) => Some(u32::MAX),
    });
}

fn record(
    state: &State,
    hosts: &mut Hosts,
    id: AgentId,
    settings: &NetworkSettings,
) -> Option<Node> {
    let agent = state
        .agents
        .get(&id)
        .filter(|it| it.state != AgentState::Gone && it.incarnation > 0 && !it.is_simulated())?;
    let (description, used) = (&agent.description, &agent.used_ports);
    let ports = description.ports;
    let outside = used
        .range(..ports.first)
        .chain(used.range(ports.last..))
        .map(|it| *it.0);
    Some(Node {
        agent: id,
        name: description.name.clone(),
        address: ip_of(agent)
            .or_else(|| hosts.address(&description.address))?
            .to_canonical(),
        host: host_of(agent).cloned().unwrap_or_else(|| id.to_string()),
        blocks: state.blocks_of(id).to_vec(),
        is_routed: description.attributes.contains_key(ROUTED),
        is_ready: agent.state == AgentState::Ready,
        public_key: description.attributes.get(PUBLIC_KEY).cloned(),
        ports,
        static_ports: outside
            .filter(|it| settings.is_encrypted() && *it != ports.last)
            .collect(),
    })
}
