//! Derives this host's tunnel from the node records.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use ipnet::Ipv4Net;
use kelson_agent_catalog::TaskNetwork;
use kelson_agent_network::{Encrypted, Key, TunnelPeer, TunnelSpec};
use kelson_model::task_network::Node;

/// The tunnel, and this proxy's part in it.
///
/// The agents of a host share one tunnel. All nodes agree that the newest ready one runs it.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) spec: TunnelSpec,
    pub(super) is_owner: bool,
    /// Whether another ready agent of this host can take over.
    pub(super) has_siblings: bool,
    /// The agents of each peer, its owner first.
    pub(super) agents: BTreeMap<Ipv4Addr, Vec<Node>>,
}

impl Plan {
    /// Returns `None` for a rootless node, or before the nodes are known.
    pub(super) fn of(network: &TaskNetwork, private: impl FnOnce() -> Option<Key>) -> Option<Self> {
        let (view, own) = (network.view()?, network.own().filter(|it| it.is_routed)?);
        let mut nodes = Vec::from_iter(network.nodes().filter_map(|it| Some((underlay(it)?, it))));
        nodes.sort_by_key(|(_, it)| Reverse((it.is_ready, it.is_routed, it.agent)));
        let (local, mut remote): (Vec<_>, Vec<_>) =
            nodes.into_iter().partition(|it| own.shares_host(it.1));
        let routed = || local.iter().filter(|it| it.1.is_routed);
        let owner = routed().next().copied();
        remote.retain(|_| owner.is_some());
        let settings = view.settings;
        let mut encrypted = settings.is_encrypted().then(|| Encrypted {
            key: own.public_key.as_ref().and_then(|_| private()),
            own_ports: local.iter().flat_map(|it| ports(it.1)).collect(),
            host_ports: BTreeMap::new(),
        });
        let (mut hosts, mut agents) = (BTreeMap::new(), BTreeMap::<_, Vec<Node>>::new());
        for (address, node) in remote {
            if let Some(encrypted) = &mut encrypted {
                encrypted
                    .host_ports
                    .entry(address)
                    .or_default()
                    .extend(ports(node));
            }
            let is_member = if encrypted.is_some() {
                key(node).is_some()
            } else {
                !node.blocks.is_empty()
            };
            if node.is_routed && is_member {
                agents
                    .entry(*hosts.entry(&node.host).or_insert(address))
                    .or_default()
                    .push(node.clone());
            }
        }
        // Firewalls between nodes have to pass the task ports anyway.
        let fallback_port =
            |owner: Option<&Node>| owner.map_or(settings.tunnel_port, |it| it.ports.last);
        let peer = |nodes: &[Node]| TunnelPeer {
            blocks: nodes.iter().flat_map(blocks).collect(),
            fallback_port: fallback_port(nodes.first()),
            uses_fallback: false,
            key: nodes
                .first()
                .filter(|_| settings.is_encrypted())
                .and_then(key),
        };
        Some(Self {
            spec: TunnelSpec {
                id: view.id,
                port: settings.tunnel_port,
                fallback_port: fallback_port(owner.map(|it| it.1)),
                mtu: settings.mtu,
                address: owner.map_or(Ipv4Addr::LOCALHOST, |it| it.0),
                blocks: routed().flat_map(|it| blocks(it.1)).collect(),
                ranges: network.ranges().into_iter().filter_map(ipv4).collect(),
                peers: agents
                    .iter()
                    .map(|(address, it)| (*address, peer(it)))
                    .collect(),
                encrypted,
            },
            is_owner: owner.is_some_and(|it| it.1.agent == own.agent),
            has_siblings: routed().any(|it| it.1.is_ready && it.1.agent != own.agent),
            agents,
        })
    }

    /// Whether there is another host to reach, or to keep clear text from.
    pub(super) fn needs_tunnel(&self) -> bool {
        match &self.spec.encrypted {
            Some(it) => !it.host_ports.is_empty(),
            None => !self.spec.peers.is_empty() && !self.spec.blocks.is_empty(),
        }
    }
}

fn underlay(node: &Node) -> Option<Ipv4Addr> {
    Some(ipv4((node.address, 32))?.addr()).filter(|it| !it.is_loopback() && !it.is_unspecified())
}

fn ipv4((address, prefix): (IpAddr, u8)) -> Option<Ipv4Net> {
    match address {
        IpAddr::V4(address) => Ipv4Net::new(address, prefix).ok(),
        IpAddr::V6(_) => None,
    }
}

fn blocks(node: &Node) -> impl Iterator<Item = Ipv4Net> {
    node.blocks.iter().filter_map(|it| ipv4(it.parts()))
}

fn ports(node: &Node) -> impl Iterator<Item = (u16, u16)> {
    node.static_ports
        .iter()
        .map(|it| (*it, *it))
        .chain([(node.ports.first, node.ports.last)])
}

fn key(node: &Node) -> Option<Key> {
    hex::decode(node.public_key.as_ref()?)
        .ok()?
        .try_into()
        .ok()
        .map(Key)
}
