//! Compiles one allow list into a chain and its sets.
//!
//! All workloads and networks of a list share hash sets, two for each prefix length, so the number
//! of lookups does not grow with them. The tasks of a namespace are in a set that lists share.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::Ipv4Addr;

use kelson_agent_network::Origin;
use kelson_agent_network::nftables::rules::policy::{ADDRESS, ADDRESS_AND_PORT};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::policy::{AllowRule, Direction, Peer};
use kelson_model::policy_check::{Identity, Listener, Owner, TaskPort};
use kelson_model::template::Protocol;

use super::table::{Item, Slot, name_for};
use super::topology::Topology;

/// The mask of one address.
const HOST: Ipv4Addr = Ipv4Addr::BROADCAST;

/// Ports; `None` for all ports and protocols.
type Ports = Option<BTreeSet<Listener>>;

/// An allow list as it applies to some tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Layer {
    pub(super) owner: Owner,
    pub(super) direction: Direction,
    /// For an inbound list, the ports of those tasks, without their host ports.
    pub(super) declared: Vec<TaskPort>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Selector {
    Namespace(Namespace),
    WithDescendants(Namespace),
    Workload(ObjectKey),
}

impl Selector {
    /// All that select a workload.
    pub(super) fn all_of(key: &ObjectKey) -> impl Iterator<Item = Self> {
        let ancestors = std::iter::successors(Some(key.namespace.clone()), Namespace::parent);
        let own = [
            Self::Namespace(key.namespace.clone()),
            Self::Workload(key.clone()),
        ];
        ancestors.map(Self::WithDescendants).chain(own)
    }
}

/// How the selected tasks appear in a group of sets.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Role {
    /// By task address, with the ports that they may connect to.
    Client(Ports),
    /// By task address and host port, with those of their ports that the rule allows, or all.
    Server(Option<AllowRule>),
}

/// Puts the selected tasks into the named group of sets.
pub(super) type Membership = (Selector, String, Role);

/// What one part of the input adds to the table.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) items: BTreeSet<Item>,
    pub(super) memberships: BTreeSet<Membership>,
}

pub(super) fn port_key((protocol, port): Listener) -> String {
    match protocol {
        Protocol::Tcp => format!("tcp . {port}"),
        Protocol::Udp => format!("udp . {port}"),
    }
}

fn set_name(group: &str, mask: Ipv4Addr, has_ports: bool) -> String {
    let suffix = if has_ports { "_ports" } else { "" };
    format!("{group}_{}{suffix}", mask.to_bits().count_ones())
}

impl Output {
    pub(super) fn element(&mut self, set: &str, key: impl Display, value: impl Display) {
        self.items.insert((
            Slot::Element(set.to_owned(), key.to_string()),
            value.to_string(),
        ));
    }

    pub(super) fn chain(&mut self, name: &str, rules: &[String]) {
        self.items
            .insert((Slot::Chain(name.to_owned()), rules.join("\n")));
    }

    /// Declares a set, and returns the expression that looks up the other end in it.
    fn lookup(
        &mut self,
        group: &str,
        direction: Direction,
        mask: Ipv4Addr,
        has_ports: bool,
    ) -> String {
        let name = set_name(group, mask, has_ports);
        let (kind, port) = match has_ports {
            true => (ADDRESS_AND_PORT, " . meta l4proto . th dport"),
            false => (ADDRESS, ""),
        };
        let field = match direction {
            Direction::Outbound => "daddr",
            Direction::Inbound => "saddr",
        };
        let mask = if mask == HOST {
            String::new()
        } else {
            format!(" & {mask}")
        };
        self.items
            .insert((Slot::Set(name.clone()), kind.to_owned()));
        format!("ip {field}{mask}{port} @{name}")
    }

    fn insert(&mut self, group: &str, address: impl Display, mask: Ipv4Addr, ports: &Ports) {
        let set = set_name(group, mask, ports.is_some());
        if ports.is_none() {
            self.element(&set, &address, "");
        }
        for port in ports.iter().flatten() {
            self.element(&set, format!("{address} . {}", port_key(*port)), "");
        }
    }

    /// Returns the expressions that match the selected tasks. Without a group, they get their own.
    pub(super) fn select(
        &mut self,
        selector: Selector,
        role: Role,
        group: Option<&str>,
    ) -> Vec<String> {
        let group = group.map_or_else(|| name_for("tasks", &(&selector, &role)), str::to_owned);
        let lookups = match &role {
            Role::Client(ports) => {
                vec![self.lookup(&group, Direction::Inbound, HOST, ports.is_some())]
            }
            Role::Server(_) => [false, true]
                .map(|it| self.lookup(&group, Direction::Outbound, HOST, it))
                .into(),
        };
        self.memberships.insert((selector, group, role));
        lookups
    }

    /// Adds a selected task to a group.
    pub(super) fn add_member(&mut self, task: &Identity, group: &str, role: &Role) {
        let ports = match role {
            Role::Client(ports) => ports.clone(),
            Role::Server(rule) => rule.as_ref().and_then(|it| it.listeners(&task.ports)),
        };
        if let Some(address) = task.address {
            self.insert(group, address, HOST, &ports);
        }
        if let (Role::Server(_), Some(node)) = (role, task.node.filter(|it| it.is_ipv4())) {
            let allowed = task.ports.iter().filter(|port| {
                ports
                    .as_ref()
                    .is_none_or(|it| it.contains(&(port.protocol, port.bound)))
            });
            self.insert(
                group,
                node,
                HOST,
                &Some(allowed.map(|it| (it.protocol, it.host)).collect()),
            );
        }
    }
}

/// Restricts an expression to some ports.
fn with_ports(expression: &str, ports: &Ports) -> Option<String> {
    let Some(ports) = ports else {
        return Some(expression.to_owned());
    };
    let keys = Vec::from_iter(ports.iter().copied().map(port_key)).join(", ");
    (!ports.is_empty()).then(|| format!("{expression} meta l4proto . th dport {{ {keys} }}"))
}

impl Layer {
    pub(super) fn name(&self) -> String {
        name_for("list", self)
    }

    pub(super) fn compile(&self, rules: &[AllowRule], topology: &Topology) -> Output {
        let (name, direction) = (self.name(), self.direction);
        let (mut out, mut matches) = (Output::default(), BTreeSet::new());
        let remote = format!("{name}_outside");
        let mut sets = BTreeSet::new();
        for rule in rules {
            let ports = rule.listeners(&self.declared);
            let role = || match direction {
                Direction::Outbound => Role::Server(Some(rule.clone())),
                Direction::Inbound => Role::Client(ports.clone()),
            };
            match &rule.peer {
                Peer::Namespace(it) => {
                    matches.extend(out.select(Selector::WithDescendants(it.clone()), role(), None));
                }
                Peer::Workload { .. } => {
                    if let Some(key) = rule.peer.workload(self.owner.home()) {
                        matches.extend(out.select(Selector::Workload(key), role(), Some(&name)));
                    }
                }
                Peer::Ingress => {
                    let is_ingress = format!("ct mark & {} != 0", Origin::Ingress.bit());
                    matches.extend(with_ports(&is_ingress, &ports));
                }
                Peer::Cidr { .. } => {
                    let is_inbound = direction == Direction::Inbound;
                    if is_inbound && topology.address.is_some_and(|it| rule.peer.contains(it)) {
                        matches.extend(with_ports("fib saddr type local", &ports));
                    }
                    let (group, condition) = match topology.range_start {
                        Some(it) if !is_inbound && rule.peer.excepts(it) => {
                            (&remote, "ip daddr != @hosts ")
                        }
                        _ => (&name, ""),
                    };
                    for network in rule.peer.networks() {
                        let nodes = topology.aliases_in(network).filter(|_| is_inbound);
                        let own = (network.address(), network.mask());
                        for (address, mask) in nodes.map(|it| (it, HOST)).chain([own]) {
                            sets.insert((group, condition, mask, ports.is_some()));
                            out.insert(group, address, mask, &ports);
                        }
                    }
                }
            }
        }
        matches.extend(sets.into_iter().map(|(group, condition, mask, has_ports)| {
            condition.to_owned() + &out.lookup(group, direction, mask, has_ports)
        }));
        let rules = matches.into_iter().map(|it| it + " return");
        out.chain(
            &name,
            &Vec::from_iter(rules.chain(["goto deny".to_owned()])),
        );
        out
    }
}
