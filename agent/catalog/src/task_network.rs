//! The cluster's nodes, and the path from this node to an endpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use kelson_model::discovery::{Change, Endpoint, EndpointPort};
use kelson_model::id::AgentId;
use kelson_model::task_network::{Block, NetworkSettings, NetworkView, Node};

/// What this node knows about the task network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TaskNetwork {
    view: Option<NetworkView>,
    nodes: BTreeMap<AgentId, Arc<Node>>,
    by_block: BTreeMap<Block, AgentId>,
    by_address: BTreeSet<(IpAddr, AgentId)>,
    pub(crate) tunnel: TunnelState,
}

/// What this node's tunnel can carry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TunnelState {
    /// The addresses of the nodes that answer full-size probes through it.
    pub verified: BTreeSet<IpAddr>,
    /// The blocks of other hosts that have no route, because they overlap a network of this one.
    pub unrouted: BTreeSet<Block>,
    /// The static ports of the nodes whose host ports it encrypts, by their address.
    pub encrypted: BTreeMap<IpAddr, BTreeSet<u16>>,
}

impl TaskNetwork {
    /// Returns the settings with this proxy's identity, once a kernel has sent them.
    pub fn view(&self) -> Option<NetworkView> {
        self.view
    }

    /// Returns the cluster's settings.
    pub fn settings(&self) -> Option<NetworkSettings> {
        self.view.map(|it| it.settings)
    }

    /// Returns all nodes, by agent.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(AsRef::as_ref)
    }

    /// Returns what identifies these nodes to a member, once a kernel has sent them.
    pub fn digest(&self) -> Option<u64> {
        self.view?;
        Some(self.nodes().fold(0, |all, node| all ^ node.digest()))
    }

    /// Returns whether the tunnel to a node carries traffic.
    pub fn is_verified(&self, node: &Node) -> bool {
        self.tunnel.verified.contains(&node.address)
    }

    /// Returns this node.
    pub fn own(&self) -> Option<&Node> {
        self.nodes.get(&self.view?.agent).map(AsRef::as_ref)
    }

    /// Returns the node that holds the block of a task address.
    pub fn node_of(&self, address: IpAddr) -> Option<&Node> {
        self.nodes
            .get(self.by_block.get(&Block::of(address))?)
            .map(AsRef::as_ref)
    }

    /// Returns the range of task addresses if they are on, and the blocks that remain outside it.
    pub fn ranges(&self) -> Vec<(IpAddr, u8)> {
        let range = self
            .settings()
            .filter(|it| it.task_addresses)
            .map(|it| it.range);
        let retired = self
            .by_block
            .keys()
            .filter(|block| range.is_none_or(|it| !it.contains(block.node_address())));
        let current = range.map(|it| (it.parts().0.into(), it.parts().1));
        current
            .into_iter()
            .chain(retired.map(|it| it.parts()))
            .collect()
    }

    /// Returns an endpoint's task address, if this node's containers can reach it.
    pub fn direct(&self, endpoint: &Endpoint) -> Option<IpAddr> {
        let address = endpoint.task_address?;
        let (own, other) = (self.own()?, self.node_of(address)?);
        let is_linked = own.shares_host(other)
            || !own.blocks.is_empty()
                && self.tunnel.verified.contains(&other.address)
                && !self.tunnel.unrouted.contains(&Block::of(address));
        (own.agent == other.agent || own.is_routed && other.is_routed && is_linked)
            .then_some(address)
    }

    /// Returns where this host connects to a port: at the task address if it can, else at the host
    /// port. There is no path if that would be clear text in a cluster that requires encryption.
    pub fn target(&self, endpoint: &Endpoint, port: &EndpointPort) -> Option<SocketAddr> {
        if self.own().is_some_and(|it| it.is_routed) && self.direct(endpoint).is_some() {
            return endpoint.direct_target(port);
        }
        let is_open = self.settings().is_none_or(|it| !it.is_encrypted());
        Some(endpoint.target(port)).filter(|it| is_open || self.is_confidential(*it))
    }

    fn is_confidential(&self, to: SocketAddr) -> bool {
        let ids = self
            .by_address
            .range((to.ip(), AgentId(0))..=(to.ip(), AgentId(u64::MAX)));
        let encrypted = self.tunnel.encrypted.get(&to.ip());
        ids.filter_map(|it| self.nodes.get(&it.1)).any(|node| {
            self.own().is_some_and(|it| it.shares_host(node))
                || encrypted.is_some_and(|it| {
                    it.contains(&to.port())
                        || (node.ports.first..=node.ports.last).contains(&to.port())
                })
        })
    }

    /// Returns whether nothing differs from `old` but the readiness of nodes.
    pub(crate) fn has_paths_of(&self, old: &Self) -> bool {
        let is_same = |(new, old): (&Arc<Node>, &Arc<Node>)| {
            Arc::ptr_eq(new, old)
                || **new
                    == Node {
                        is_ready: new.is_ready,
                        ..Node::clone(old)
                    }
        };
        (self.view, &self.tunnel, self.nodes.len()) == (old.view, &old.tunnel, old.nodes.len())
            && self.nodes.values().zip(old.nodes.values()).all(is_same)
    }

    /// Returns whether an endpoint has another path than in `old`.
    pub(crate) fn reroutes(&self, old: &Self, endpoint: &Endpoint) -> bool {
        self.direct(endpoint) != old.direct(endpoint)
            || endpoint
                .ports
                .iter()
                .any(|it| self.target(endpoint, it) != old.target(endpoint, it))
    }

    pub(crate) fn set_view(&mut self, view: NetworkView) {
        self.view = Some(view);
    }

    pub(crate) fn set_node(&mut self, agent: AgentId, new: Option<Node>) {
        if let Some(old) = self.nodes.remove(&agent) {
            self.by_address.remove(&(old.address, agent));
            for block in &old.blocks {
                // The block may have passed to a node that came earlier in the batch.
                if self.by_block.get(block) == Some(&agent) {
                    self.by_block.remove(block);
                }
            }
        }
        if let Some(new) = new {
            self.by_address.insert((new.address, agent));
            self.by_block
                .extend(new.blocks.iter().map(|it| (*it, agent)));
            self.nodes.insert(agent, Arc::new(new));
        }
    }

    /// Returns the changes that re-create it.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Change> {
        self.nodes()
            .cloned()
            .map(Change::PutNode)
            .chain(self.view.map(Change::Network))
    }
}
