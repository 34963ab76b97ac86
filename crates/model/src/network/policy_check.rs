//! Evaluates network policy, for `kelson why`, `kelson plan` and the nodes.
//!
//! A connection must pass every outbound list of its client and every inbound list of its server.
//! So a workload or a child namespace can narrow what a Namespace allows, and never widen it.

use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{AgentId, TaskId};
use crate::object::{Namespace, ObjectKey};
use crate::policy::{AllowRule, Direction, Peer, Policy, RulePort};
use crate::template::Protocol;

/// A protocol and a port number.
pub type Listener = (Protocol, u16);

/// Where a policy is written.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Owner {
    /// In a Namespace.
    Namespace(Namespace),
    /// In the template with this index, in a workload's newest generation. With the key of a
    /// preview's Environment, the list that isolates that preview.
    Template(ObjectKey, u32),
    /// In a template that the newest generation has replaced or removed, by a number that the
    /// kernel derives from its generation and index.
    RemovedTemplate(ObjectKey, u64),
}

impl Owner {
    /// The namespace of the workloads that its rules name without one.
    pub fn home(&self) -> &Namespace {
        match self {
            Self::Namespace(namespace) => namespace,
            Self::Template(key, _) | Self::RemovedTemplate(key, _) => &key.namespace,
        }
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Namespace(namespace) => write!(f, "Namespace {namespace}"),
            Self::Template(key, _) | Self::RemovedTemplate(key, _) => key.fmt(f),
        }
    }
}

/// A declared port of a task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskPort {
    /// Its name.
    pub name: String,
    /// Its transport.
    pub protocol: Protocol,
    /// The number that the program listens on.
    pub bound: u16,
    /// The number at the node's address.
    pub host: u16,
    /// The number at the virtual IP.
    pub service: Option<u16>,
}

/// What policy knows about a live task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Identity {
    /// The task.
    pub task: TaskId,
    /// Its workload.
    pub workload: ObjectKey,
    /// Its agent.
    pub agent: AgentId,
    /// Its node's address, if that is known.
    pub node: Option<IpAddr>,
    /// Its task address. Without one, it is only a destination.
    pub address: Option<IpAddr>,
    /// Its declared ports.
    pub ports: Vec<TaskPort>,
    /// The policies that its node enforces for it.
    pub owners: BTreeSet<Owner>,
    /// Whether one of them has an inbound list.
    pub is_protected: bool,
}

impl Identity {
    /// Combines the tasks that share an address: a main task and its sidecars.
    pub fn merge<'a>(group: impl IntoIterator<Item = &'a Self>) -> Option<Self> {
        let mut group = group.into_iter();
        let mut merged = group.next()?.clone();
        for other in group {
            merged.ports.extend(other.ports.iter().cloned());
            merged.owners.extend(other.owners.iter().cloned());
            merged.is_protected |= other.is_protected;
        }
        Some(merged)
    }
}

/// A change of the policy records of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PolicyChange {
    /// Adds or replaces a policy, before the tasks that it applies to.
    PutPolicy(Owner, Policy),
    /// Removes a policy, after those tasks.
    RemovePolicy(Owner),
    /// Adds or replaces a task.
    PutTask(Arc<Identity>),
    /// Removes a task.
    RemoveTask(TaskId),
}

/// Equal connections in a node's connection tracking, after address translation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Flow {
    /// The client.
    pub source: IpAddr,
    /// The node that `source` belongs to, if it is not a task's.
    pub source_node: Option<IpAddr>,
    /// Whether the client is an ingress.
    pub is_ingress: bool,
    /// The server.
    pub destination: SocketAddr,
    /// If the destination is a node, the start of the task range. A rule that excepts that range
    /// also excepts the nodes, whose host ports lead there.
    pub tasks_behind: Option<IpAddr>,
    /// The transport.
    pub protocol: Protocol,
}

impl AllowRule {
    /// The ports that it allows at a destination with these declared ports; `None` for all.
    pub fn listeners(&self, declared: &[TaskPort]) -> Option<BTreeSet<Listener>> {
        let mut found = BTreeSet::new();
        for port in &self.ports {
            let named = declared.iter().filter(|it| match port {
                RulePort::Name(name) => it.name == *name,
                RulePort::Number(protocol, number) => {
                    (it.protocol, it.service) == (*protocol, Some(*number))
                }
            });
            found.extend(named.map(|it| (it.protocol, it.bound)));
            if let RulePort::Number(protocol, number) = port {
                found.insert((*protocol, *number));
            }
        }
        (!self.ports.is_empty()).then_some(found)
    }
}

/// A connection to evaluate.
#[derive(Debug, Clone, Copy)]
pub struct Connection<'a> {
    /// Its addresses. The server's node recognises the client only by its task address.
    pub flow: Flow,
    /// The task that opens it, if any.
    pub client: Option<&'a Identity>,
    /// The task that it reaches, by task address or by host port, if any.
    pub server: Option<&'a Identity>,
}

/// The result of one filter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The rule with this index matches.
    Allowed(Direction, Owner, usize, Peer),
    /// No rule of the list matches.
    Denied(Direction, Owner),
    /// The port is not declared, and the client is not a task of the server's namespace.
    Undeclared,
}

impl Verdict {
    /// Whether it blocks the connection.
    pub fn is_denial(&self) -> bool {
        !matches!(self, Self::Allowed(..))
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allowed(direction, owner, index, peer) => {
                write!(
                    f,
                    "network.{}[{index}] of {owner} matches: {{{peer}}}",
                    direction.field()
                )
            }
            Self::Denied(direction, owner) => {
                write!(
                    f,
                    "no rule in network.{} of {owner} matches",
                    direction.field()
                )
            }
            Self::Undeclared => {
                f.write_str("an undeclared port is open only to containers of the same namespace")
            }
        }
    }
}

/// Finds the tasks at the two ends of a flow.
#[derive(Debug, Default)]
pub struct Directory {
    groups: BTreeMap<IpAddr, Identity>,
    host_ports: BTreeMap<(SocketAddr, Protocol), Identity>,
}

impl Directory {
    /// Indexes tasks by task address and host port.
    pub fn new<'a>(tasks: impl IntoIterator<Item = &'a Identity>) -> Self {
        let mut all = Self::default();
        for task in tasks {
            if let Some(address) = task.address {
                let group = Identity::merge(all.groups.get(&address).into_iter().chain([task]));
                all.groups.extend(group.map(|it| (address, it)));
            }
            for port in &task.ports {
                let key = task
                    .node
                    .map(|it| (SocketAddr::new(it, port.host), port.protocol));
                all.host_ports.extend(key.map(|it| (it, task.clone())));
            }
        }
        all
    }

    /// A flow with its tasks.
    pub fn connection(&self, flow: Flow) -> Connection<'_> {
        let mapped = self.host_ports.get(&(flow.destination, flow.protocol));
        let address = mapped
            .and_then(|it| it.address)
            .unwrap_or(flow.destination.ip());
        Connection {
            flow,
            client: self.groups.get(&flow.source),
            server: self.groups.get(&address).or(mapped),
        }
    }
}

impl Connection<'_> {
    /// The task whose lists apply in a direction.
    pub fn subject(&self, direction: Direction) -> Option<&Identity> {
        match direction {
            Direction::Outbound => self.client,
            Direction::Inbound => self.server,
        }
    }

    /// The port that the server listens on.
    pub fn listener(&self) -> Listener {
        let Flow {
            destination,
            protocol,
            ..
        } = self.flow;
        let behind_host_port = self
            .server
            .filter(|it| it.address != Some(destination.ip()));
        let mut ports = behind_host_port.into_iter().flat_map(|it| &it.ports);
        let mapped = ports.find(|it| (it.protocol, it.host) == (protocol, destination.port()));
        (protocol, mapped.map_or(destination.port(), |it| it.bound))
    }

    /// Evaluates the filters of the client (outbound) or of the server (inbound).
    pub fn check(
        &self,
        direction: Direction,
        policy_of: impl Fn(&Owner) -> Option<Policy>,
    ) -> Vec<Verdict> {
        let recognised = self
            .client
            .filter(|it| it.address == Some(self.flow.source));
        let (subject, peer) = match direction {
            Direction::Outbound => (self.client, self.server),
            Direction::Inbound => (self.server, recognised),
        };
        let peer = peer.map(|it| &it.workload);
        // Replicas, sidecars and actions of one workload always reach each other.
        let Some(subject) = subject.filter(|it| it.address.is_some() && peer != Some(&it.workload))
        else {
            return Vec::new();
        };
        let mut verdicts = Vec::new();
        if direction == Direction::Inbound
            && peer.is_none_or(|it| it.namespace != subject.workload.namespace)
            && !subject
                .ports
                .iter()
                .any(|it| (it.protocol, it.bound) == self.listener())
        {
            verdicts.push(Verdict::Undeclared);
        }
        for owner in &subject.owners {
            let Some(list) = policy_of(owner).and_then(|it| it.list(direction).cloned()) else {
                continue;
            };
            let mut rules = list.iter().enumerate();
            let found = rules.find(|(_, it)| self.matches(it, direction, owner.home(), peer));
            verdicts.push(match found {
                Some((index, it)) => {
                    Verdict::Allowed(direction, owner.clone(), index, it.peer.clone())
                }
                None => Verdict::Denied(direction, owner.clone()),
            });
        }
        verdicts
    }

    fn matches(
        &self,
        rule: &AllowRule,
        direction: Direction,
        home: &Namespace,
        peer: Option<&ObjectKey>,
    ) -> bool {
        let flow = self.flow;
        let has_port = |declared: &[TaskPort], listener: Listener| {
            rule.listeners(declared)
                .is_none_or(|it| it.contains(&listener))
        };
        let is_named = match (&rule.peer, direction) {
            (Peer::Cidr { .. }, Direction::Outbound) => {
                return rule.peer.contains(flow.destination.ip())
                    && !flow.tasks_behind.is_some_and(|it| rule.peer.excepts(it))
                    && has_port(&[], (flow.protocol, flow.destination.port()));
            }
            (Peer::Cidr { .. }, Direction::Inbound) => {
                let mut addresses = flow.source_node.into_iter().chain([flow.source]);
                addresses.any(|it| rule.peer.contains(it))
            }
            (Peer::Ingress, _) => flow.is_ingress,
            (Peer::Namespace(_) | Peer::Workload { .. }, _) => {
                peer.is_some_and(|it| rule.peer.selects(home, it))
            }
        };
        let declared = self.server.map(|it| it.ports.as_slice());
        is_named && has_port(declared.unwrap_or_default(), self.listener())
    }
}
