//! The kinds of tables, and their names.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fmt, io};

use netlink_packet_core::NLM_F_DUMP;

use crate::nfnetlink::{self, Attributes, Family};

const GET_TABLE: u16 = 0xa01;
/// The netlink attribute that names the table, in every kind of object.
pub(crate) const TABLE: u16 = 1;

/// Identifies an agent among those of a host.
#[must_use]
pub fn agent_id(data_dir: &Path) -> u32 {
    crc32c::crc32c(data_dir.as_os_str().as_encoded_bytes())
}

/// The purpose of a table. An agent has at most one of each kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Port mappings and masquerading for containers.
    Containers,
    /// Marks the connections that come from nodes.
    Nodes,
    /// Closes restricted ports of the host's network.
    Ports,
    /// Guards the tunnel between nodes.
    Tunnel,
    /// Network policy.
    Policy,
    /// Translates virtual IPs.
    VirtualIps,
    /// Translates them while a rootless agent rebuilds that table.
    VirtualIpsCopy,
}

impl Kind {
    /// What precedes and follows the agent's ID in the name.
    fn affixes(self) -> (&'static str, &'static str) {
        match self {
            Self::Containers => ("kelson_", ""),
            Self::Nodes => ("kelson_nodes_", ""),
            Self::Ports => ("kelson_ports_", ""),
            Self::Tunnel => ("kelson_tunnel_", ""),
            Self::Policy => ("kelson_policy_", ""),
            Self::VirtualIps => ("kelson_vip_", ""),
            Self::VirtualIpsCopy => ("kelson_vip_", "_copy"),
        }
    }

    pub(super) fn family(self) -> Family {
        match self {
            Self::Ports => Family::Inet,
            Self::Containers
            | Self::Nodes
            | Self::Tunnel
            | Self::Policy
            | Self::VirtualIps
            | Self::VirtualIpsCopy => Family::Ip,
        }
    }

    /// The bytes of notifications that can wait for the next check. They hold those of a complete
    /// installation. Linux allocates only what is queued.
    pub(super) fn backlog(self) -> usize {
        match self {
            Self::VirtualIpsCopy => 0,
            Self::Containers => 1 << 20,
            Self::Nodes | Self::Ports => 4 << 20,
            Self::Tunnel => 8 << 20,
            Self::Policy | Self::VirtualIps => 32 << 20,
        }
    }

    /// Whether the table's absence would let traffic pass, so that its twin must be persistent.
    pub(super) fn fails_open(self) -> bool {
        matches!(self, Self::Ports | Self::Tunnel | Self::Policy)
    }

    /// Returns the table of this kind that has this name, or whose twin has.
    pub(crate) fn parse(self, name: &str) -> Option<TableId> {
        let id = name.strip_prefix(self.affixes().0)?.split('_').next()?;
        let agent = u32::from_str_radix(id, 16).ok().filter(|_| id.len() == 8)?;
        Some(TableId::new(self, agent))
    }

    /// Lists the names of all agents' tables of this kind, and of their twins.
    pub(crate) fn names(self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        let collect = |table: Attributes| {
            let name = table.get(TABLE).and_then(Attributes::string);
            let name = name.filter(|it| self.parse(it).is_some());
            names.extend(name.map(str::to_owned));
        };
        let socket = nfnetlink::open()?;
        nfnetlink::request(&socket, self.family(), GET_TABLE, NLM_F_DUMP, &[], collect)?;
        Ok(names)
    }
}

/// Identifies a table on a host, and prints as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableId {
    pub(super) kind: Kind,
    agent: u32,
}

impl TableId {
    /// Names the table of the agent with this [`agent_id`].
    #[must_use]
    pub fn new(kind: Kind, agent: u32) -> Self {
        Self { kind, agent }
    }

    /// Names the table of the agent with this data directory.
    #[must_use]
    pub fn of(kind: Kind, data_dir: &Path) -> Self {
        Self::new(kind, agent_id(data_dir))
    }

    /// Lists the other agents' tables of this kind that have no twin, which suggests that their
    /// owner has exited. A caller that cannot use nftables has no such predecessor.
    pub(crate) fn orphaned_siblings(self) -> BTreeSet<Self> {
        let names = self.kind.names().unwrap_or_default();
        let tables = names
            .iter()
            .filter_map(|it| Some((it, self.kind.parse(it)?)));
        let (originals, twins): (Vec<_>, Vec<_>) =
            tables.partition(|(name, id)| **name == id.to_string());
        let others = originals
            .into_iter()
            .map(|it| it.1)
            .filter(|it| *it != self);
        others
            .filter(|id| twins.iter().all(|it| it.1 != *id))
            .collect()
    }

    /// The family and the name, as a command of `nft` has them.
    pub(super) fn qualified(self) -> String {
        format!("{} {self}", self.kind.family())
    }
}

impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (prefix, suffix) = self.kind.affixes();
        write!(f, "{prefix}{:08x}{suffix}", self.agent)
    }
}
