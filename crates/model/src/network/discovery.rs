//! Service discovery: services, their endpoints and routes, as agents receive them.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{AgentId, TaskId};
use crate::object::{Namespace, ObjectKey};
use crate::task_network::{KubernetesNames, NetworkView, Node};
use crate::template::Protocol;

/// The DNS zone of a cluster.
pub const DOMAIN: &str = "kelson.internal";
/// The DNS zone of slots and subsets. It is separate so that no label collides with a namespace.
pub const TASK_DOMAIN: &str = "kelson-task.internal";
/// The launch variable that ties a main task and its sidecars together. It holds the main task's
/// slot. A scheduler launches them in one group, the main task first.
pub const GROUP_SLOT: &str = "SERVICE_SLOT";
/// The agent attribute that is equal for agents that share a loopback interface.
pub const HOST_ID: &str = "network.host";
/// The agent attribute with its IP address, if it advertises a host name.
pub const HOST_IP: &str = "network.ip";
/// Maximum number of names that one agent can subscribe to.
pub const MAX_SUBSCRIPTIONS: usize = 10_000;

/// Identifies a service or a route.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ScopedName {
    /// Its namespace.
    pub namespace: Namespace,
    /// Its name in that namespace.
    pub name: String,
}

impl ScopedName {
    /// The name of an object, without its kind.
    pub fn from_key(key: &ObjectKey) -> Self {
        Self {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
        }
    }

    /// Another name in its namespace.
    #[must_use]
    pub fn sibling(&self, name: &str) -> Self {
        Self {
            namespace: self.namespace.clone(),
            name: name.to_owned(),
        }
    }

    /// The DNS name of the service: `web.eu.shop.kelson.internal` in namespace `shop/eu`.
    pub fn host_name(&self) -> String {
        self.in_zone(DOMAIN)
    }

    /// The DNS name of one of its slots or subsets.
    pub fn subset_host_name(&self, label: &str) -> String {
        format!("{label}.{}", self.in_zone(TASK_DOMAIN))
    }

    /// Its DNS name in any zone.
    pub fn in_zone(&self, zone: &str) -> String {
        let labels: Vec<&str> = self.namespace.as_str().rsplit('/').collect();
        format!("{}.{}.{zone}", self.name, labels.join("."))
    }
}

impl fmt::Display for ScopedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A workload of any kind whose tasks have ports or addresses, without its tasks; or an alias.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// The workload's name.
    pub name: ScopedName,
    /// The workload's kind.
    pub kind: String,
    /// Balanced over ready endpoints. Absent below cluster version 3, or if the range is full.
    pub virtual_ip: Option<Ipv4Addr>,
    /// How its names resolve.
    #[serde(default, skip_serializing_if = "ServiceNames::is_default")]
    pub names: ServiceNames,
    /// Set if proxies measure its load, and hold its requests while it has no ready endpoint.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autoscaled: Option<Box<crate::load::Autoscaled>>,
}

/// The DNS options of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServiceNames {
    /// For an alias, the service of its namespace that it stands for.
    pub alias_of: Option<String>,
    /// Whether its name resolves to its endpoints.
    pub is_headless: bool,
    /// Whether `NAME-SLOT` resolves to a task address.
    pub has_host_names: bool,
    /// Whether a headless name also lists the endpoints that are not ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub includes_unready: bool,
    /// Set if it also has the names of a Kubernetes Service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Box<KubernetesNames>>,
}

impl ServiceNames {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// A port of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct EndpointPort {
    /// Its name in the template.
    pub name: String,
    /// Its transport.
    pub protocol: Protocol,
    /// The port at the endpoint's address.
    pub host_port: u16,
    /// The port at the virtual IPs, if it has one.
    pub service_port: Option<u16>,
    /// The port at the task address. Defaults to the host port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container_port: Option<u16>,
}

/// A task with ports or an address, from its launch to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Endpoint {
    /// The task.
    pub task: TaskId,
    /// The number of its slot, as a DNS label. Sidecars share it with their main task.
    pub slot: String,
    /// The generation that it runs.
    pub generation: u64,
    /// Its agent's address.
    pub address: IpAddr,
    /// Its ports.
    pub ports: Vec<EndpointPort>,
    /// Whether it gets traffic: see [`Reachability`] for tasks whose agent is unreachable.
    pub is_ready: bool,
    /// Whether the kernel is in contact with its agent.
    #[serde(default)]
    pub reachability: Reachability,
    /// A port of its agent's range. The node answers a handshake there even if its tasks cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probe_port: Option<u16>,
    /// Where its agent streams the results of its role check.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub role_port: Option<u16>,
    /// Its address on the task network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task_address: Option<IpAddr>,
}

impl Endpoint {
    /// Whether it gets traffic while it answers probes.
    pub fn is_eligible(&self) -> bool {
        self.is_ready || self.reachability == Reachability::Presumed
    }

    /// One of its ports at its task address.
    pub fn direct_target(&self, port: &EndpointPort) -> Option<SocketAddr> {
        Some(
            (
                self.task_address?,
                port.container_port.unwrap_or(port.host_port),
            )
                .into(),
        )
    }

    /// One of its host ports.
    pub fn target(&self, port: &EndpointPort) -> SocketAddr {
        SocketAddr::new(self.address.to_canonical(), port.host_port)
    }
}

/// A bounded sample of the other nodes whose agents are ready.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Peers {
    /// Each with its [`Endpoint::probe_port`].
    pub nodes: Vec<SocketAddr>,
    /// For an ingress, the HTTP listeners of others.
    pub ingresses: Vec<SocketAddr>,
}

/// What the kernel knows about the node of an endpoint.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Reachability {
    /// Its agent has a session.
    #[default]
    Reachable,
    /// Its agent is unreachable, but the task was ready and may still be. It gets traffic while it
    /// answers probes. For proxies without probes, it is ready only if no other endpoint is.
    Presumed,
    /// Its agent is unreachable, and the task is fenced, stopping or was not ready. Or other nodes
    /// agree that they cannot reach it.
    Unreachable,
}

/// A further name of a service, which selects some of its slots: one slot, a group or a primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Subset {
    /// Its DNS label.
    pub label: String,
    /// Absent: its name resolves to the addresses of its endpoints.
    pub virtual_ip: Option<Ipv4Addr>,
    /// The labels of its slots.
    pub slots: Vec<String>,
    /// Whether endpoints get traffic before they are ready, as cluster members need to bootstrap.
    pub includes_unready: bool,
    /// Set if a proxy derives the slots from role checks. Only proxies receive it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub election: Option<Box<crate::roles::Election>>,
}

impl Subset {
    /// Whether it names an elected primary, whose connections end when it loses that role.
    pub fn is_elected_primary(&self) -> bool {
        self.election
            .as_ref()
            .is_some_and(|it| !it.prefers_followers)
    }
}

/// A change of an agent's catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Change {
    /// A snapshot follows. It replaces the catalog at the next [`Change::Synced`].
    Reset,
    /// Ends a snapshot.
    Synced {
        /// The log index of the snapshot.
        index: u64,
        /// Whether the agent gets every service, so that an unknown name does not exist.
        is_complete: bool,
        /// The range of virtual IPs, as an address and a prefix length.
        range: (Ipv4Addr, u8),
    },
    /// Adds or replaces a service, and keeps its endpoints and subsets.
    PutService(Service),
    /// Removes a service with all of its parts.
    RemoveService(ScopedName),
    /// Adds or replaces an endpoint.
    PutEndpoint(ScopedName, Endpoint),
    /// Removes an endpoint.
    RemoveEndpoint(ScopedName, TaskId),
    /// Adds or replaces a subset.
    PutSubset(ScopedName, Subset),
    /// Removes a subset by its label.
    RemoveSubset(ScopedName, String),
    /// Answers [`Interest::Add`], after everything about that service if it exists.
    Subscribed(ScopedName),
    /// Adds or replaces a route, after its services.
    PutRoute(ScopedName, crate::route::RouteSpec),
    /// Removes a route.
    RemoveRoute(ScopedName),
    /// Replaces the settings of the task network.
    Network(NetworkView),
    /// Adds or replaces a node.
    PutNode(Node),
    /// Removes a node.
    RemoveNode(AgentId),
    /// Changes the records of network policy, for a proxy that wants nodes.
    Policy(crate::policy_check::PolicyChange),
    /// Updates the certificates of an ingress. It is not part of a snapshot.
    Tls(crate::route::TlsUpdate),
    /// Updates the htpasswd files of an ingress. It is not part of a snapshot.
    Passwords(crate::route_access::PasswordUpdate),
    /// Replaces the sample of peers. It is not part of a snapshot.
    Peers(Peers),
    /// Asks for [`Interest::Applied`] once all earlier changes are in effect.
    Barrier(u64),
}

/// What an agent asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Interest {
    /// Opens the stream. Only members of cluster version 4 read `acknowledges`, `wants_nodes` and
    /// `reports_load`, so a proxy always sets them.
    Open {
        /// The services that its tasks have looked up.
        services: Vec<ScopedName>,
        /// Whether it wants all routes and their services.
        is_ingress: bool,
        /// Whether it understands [`Change::Peers`] and [`Change::Barrier`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        acknowledges: bool,
        /// Whether it understands [`Change::Network`] and the changes of nodes.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        wants_nodes: bool,
        /// The XOR of [`Node::digest`] over the records that it holds. A member that knows this set
        /// leaves the nodes out of the first snapshot, and sends their changes after it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        known_nodes: Option<u64>,
        /// The newest cluster version whose Route fields it understands; absent: the first ones.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        route_version: Option<u32>,
        /// Whether it sends [`Interest::Load`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        reports_load: bool,
    },
    /// Subscribes to a service, which may not exist.
    Add(ScopedName),
    /// Ends a subscription.
    Remove(ScopedName),
    /// Acknowledges a [`Change::Barrier`] and all earlier ones.
    Applied(u64),
    /// Reports load. Only a member that has sent an autoscaled service understands it.
    Load(crate::load::LoadReport),
}
