//! The task network: its cluster setting, its template field, address blocks and node records.

use core::net::{IpAddr, Ipv4Addr};
use std::fmt;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::address_range::AddressRange;
use crate::agent::PortRange;
use crate::id::AgentId;
use crate::object::is_valid_name;
use crate::policy::{AllowList, Policy};
use crate::spec::Spec;

/// The bytes that WireGuard adds to a packet. VXLAN adds fewer.
pub const TUNNEL_OVERHEAD: u32 = 60;
/// The attribute of an agent that can route in its host's network namespace.
pub const ROUTED: &str = "network.routed";
/// The agent attribute with its WireGuard public key, in hex.
pub const PUBLIC_KEY: &str = "network.wireguard-key";
/// The launch variable that is equal for the containers that share a network namespace.
pub const GROUP: &str = "KELSON_GROUP";

/// The `network` field of a task template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct NetworkSpec {
    /// Further DNS names of the workload in its namespace.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// Whether the workload's name resolves to its tasks instead of its virtual IP.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub headless: bool,
    /// Whether a container's host name resolves to its task address.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resolvable_hostname: bool,
    /// Whether the workload's name also leads to tasks that are not ready.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub publish_not_ready: bool,
    /// The names that the workload had in Kubernetes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubernetes: Option<Box<KubernetesNames>>,
    /// The only sources that may connect.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_from: Option<AllowList>,
    /// The only destinations that tasks may connect to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub allow_to: Option<AllowList>,
}

/// The DNS zone of the workloads that set `network.kubernetes`.
pub const KUBERNETES_DOMAIN: &str = "svc.cluster.local";

/// The `network.kubernetes` field of a task template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct KubernetesNames {
    /// The label between a container's host name and its namespace.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subdomain: Option<String>,
    /// Which of the workload's name and aliases resolve to task addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub headless: Vec<String>,
}

impl NetworkSpec {
    /// Whether this name or alias of the workload resolves to task addresses.
    pub fn is_headless(&self, name: &str) -> bool {
        let mut listed = self.kubernetes.iter().flat_map(|it| &it.headless);
        self.headless || listed.any(|it| it == name)
    }

    /// Whether nothing is set.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Its allow lists, if it has any.
    pub fn policy(&self) -> Option<Policy> {
        Some(Policy {
            allow_from: self.allow_from.clone(),
            allow_to: self.allow_to.clone(),
        })
        .filter(Policy::restricts)
    }

    /// Whether it sets any DNS option.
    pub fn has_names(&self) -> bool {
        self.headless || self.resolvable_hostname || !self.aliases.is_empty()
    }
}

/// Whether a name can be an alias. A leading underscore would start an SRV name.
pub fn is_valid_alias(name: &str) -> bool {
    let is_label = |it: &str| !it.starts_with('_') && is_valid_name(&it.replace('_', "-"));
    name.len() <= 63 && name.split('.').all(is_label)
}

/// How traffic between nodes is protected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Encryption {
    /// VXLAN, in clear text.
    #[default]
    None,
    /// WireGuard.
    WireGuard,
}

/// `spec.network` of the Cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkSettings {
    /// Whether new containers get a task address.
    pub task_addresses: bool,
    /// The range from which blocks are leased.
    pub range: AddressRange,
    /// The UDP port of the tunnel.
    pub tunnel_port: u16,
    /// The protection of the tunnel, and of host ports between nodes.
    pub encryption: Encryption,
    /// The MTU of the network between nodes, if it is below that of their interfaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
}

impl Default for NetworkSettings {
    fn default() -> Self {
        Self {
            task_addresses: true,
            range: AddressRange::TASKS,
            tunnel_port: 7461,
            encryption: Encryption::None,
            mtu: None,
        }
    }
}

impl NetworkSettings {
    /// Reads the settings of a Cluster, if it has any.
    ///
    /// # Errors
    /// Why they are invalid.
    pub fn from_spec(spec: &Spec) -> Result<Option<Self>, String> {
        let Some(written) = spec.pointer("/network") else {
            return Ok(None);
        };
        let settings: Self = serde_json::from_value(written).map_err(|it| it.to_string())?;
        if settings.is_encrypted() && !settings.task_addresses {
            return Err("encryption needs `taskAddresses: true`".to_owned());
        }
        match Block::count_in(settings.range) {
            0 => Err(format!(
                "{} is smaller than the /24 that each node needs",
                settings.range
            )),
            _ => Ok(Some(settings)),
        }
    }

    /// Whether traffic between nodes must be encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.encryption == Encryption::WireGuard
    }
}

/// The 256 addresses from an aligned one, which are leased to one agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Block(IpAddr);

impl Block {
    /// The offsets that tasks get. The others belong to the node.
    pub const TASKS: RangeInclusive<u8> = 2..=252;

    /// The block of an address.
    pub fn of(address: IpAddr) -> Self {
        Self(Self(address).address(0))
    }

    /// The number of blocks in a range.
    pub fn count_in(range: AddressRange) -> u32 {
        (1 << 24) >> range.parts().1
    }

    /// The block at an index of a range, which wraps around.
    pub fn nth(range: AddressRange, index: u32) -> Self {
        let offset = (index % Self::count_in(range).max(1)) << 8;
        Self(Ipv4Addr::from_bits(range.parts().0.to_bits() + offset).into())
    }

    /// The address at an offset.
    pub fn address(self, offset: u8) -> IpAddr {
        match self.0 {
            IpAddr::V4(it) => IpAddr::V4(((it.to_bits() & !0xff) | u32::from(offset)).into()),
            IpAddr::V6(it) => IpAddr::V6(((it.to_bits() & !0xff) | u128::from(offset)).into()),
        }
    }

    /// The address that stands for the node itself.
    pub fn node_address(self) -> IpAddr {
        self.address(1)
    }

    /// The network address and the prefix length.
    pub fn parts(self) -> (IpAddr, u8) {
        (self.0, if self.0.is_ipv4() { 24 } else { 120 })
    }

    /// Whether an address is in it.
    pub fn contains(self, address: IpAddr) -> bool {
        Self::of(address) == self
    }
}

impl fmt::Display for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.0, self.parts().1)
    }
}

/// The settings, as one proxy receives them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NetworkView {
    /// The cluster's settings.
    pub settings: NetworkSettings,
    /// The 24-bit VXLAN network identifier, which separates clusters that share hosts.
    pub id: u32,
    /// The proxy's agent.
    pub agent: AgentId,
}

/// An agent, as all proxies see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Its ID.
    pub agent: AgentId,
    /// Its name, for messages.
    pub name: String,
    /// Its address on the network between nodes.
    pub address: IpAddr,
    /// Equal for agents that share a network namespace.
    pub host: String,
    /// Its blocks, those in the range of its oldest task first.
    pub blocks: Vec<Block>,
    /// Whether its containers are routed in the host's namespace, as under a root agent.
    pub is_routed: bool,
    /// Whether it has a session.
    pub is_ready: bool,
    /// Its WireGuard key in hex, if it can encrypt.
    pub public_key: Option<String>,
    /// Its range of host ports.
    pub ports: PortRange,
    /// The host ports that its tasks hold outside that range, while encryption is on.
    pub static_ports: Vec<u16>,
}

impl Node {
    /// A hash of the record. The XOR of these identifies a set of records.
    pub fn digest(&self) -> u64 {
        let hash = Sha256::digest(serde_json::to_vec(self).unwrap_or_default());
        hash.first_chunk().map_or(0, |it| u64::from_le_bytes(*it))
    }

    /// Its own address on the task network.
    pub fn own_address(&self) -> Option<IpAddr> {
        self.blocks.first().map(|it| it.node_address())
    }

    /// Whether two agents are on one host.
    pub fn shares_host(&self, other: &Self) -> bool {
        self.host == other.host || self.address == other.address && !self.address.is_loopback()
    }
}
