//! Node conditions, and the results of the probes that nodes send each other.

use core::net::IpAddr;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::feature::Feature;

/// How many peers each node probes, besides those whose endpoints it uses.
pub const PEER_SAMPLE: usize = 8;

/// What is wrong with a node. It has at most one condition of each kind.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
pub enum ConditionKind {
    /// Its disk is nearly full.
    DiskPressure,
    /// Its file system is nearly out of inodes.
    InodePressure,
    /// It is nearly out of memory.
    MemoryPressure,
    /// Its containers cannot reach what the node itself can.
    ContainerNetworkBlocked,
    /// Traffic between it and other nodes fails. The leader derives this one from all probes.
    NetworkUnreachable,
    /// Its tunnel to other nodes does not work, or the task range overlaps one of its routes.
    TunnelUnavailable,
    /// It has no task address left, and the range has no block for it.
    AddressesExhausted,
    /// The cluster requires encryption, which it cannot provide.
    EncryptionUnavailable,
    /// None of its interfaces has the address that its tasks advertise.
    AddressLost,
    /// Another agent that is not gone has its name. Only the status report has this one.
    DuplicateName,
    /// The binary installed through git runs in place of a newer one. Only the status report has
    /// this one.
    NewerBinaryUnused,
}

impl ConditionKind {
    /// Whether it keeps new tasks off the node.
    pub fn is_pressure(self) -> bool {
        match self {
            Self::DiskPressure
            | Self::InodePressure
            | Self::MemoryPressure
            | Self::EncryptionUnavailable => true,
            Self::ContainerNetworkBlocked
            | Self::NetworkUnreachable
            | Self::TunnelUnavailable
            | Self::AddressesExhausted
            | Self::AddressLost
            | Self::DuplicateName
            | Self::NewerBinaryUnused => false,
        }
    }

    /// Whether the node's agent raises and clears it.
    pub fn is_agent_reported(self) -> bool {
        !matches!(
            self,
            Self::NetworkUnreachable
                | Self::AddressesExhausted
                | Self::EncryptionUnavailable
                | Self::DuplicateName
                | Self::NewerBinaryUnused
        )
    }

    /// The feature that a cluster needs to store it.
    pub fn feature(self) -> Feature {
        if self < Self::AddressLost {
            Feature::NodeHealth
        } else {
            Feature::ExtendedNodeConditions
        }
    }
}

impl fmt::Display for ConditionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A current problem of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeCondition {
    /// What is wrong.
    #[serde(rename = "type")]
    pub kind: ConditionKind,
    /// The cause, as one word for scripts.
    pub reason: String,
    /// What was observed.
    pub message: String,
    /// What the operator should do.
    pub remedy: String,
}

impl fmt::Display for NodeCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}; fix: {}", self.kind, self.message, self.remedy)
    }
}

/// A condition with its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeConditionRow {
    /// The agent's ID.
    pub agent: String,
    /// The node's name.
    pub name: String,
    /// The condition.
    pub condition: NodeCondition,
}

impl fmt::Display for NodeConditionRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}) has {}", self.agent, self.name, self.condition)
    }
}

/// The lasting failures that a proxy sees: of its sample of peers, of its own node and, for an
/// ingress, of the backends of Routes. It does not change while everything works.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ProbeReport {
    /// Whether any other node answers.
    pub reaches_peers: bool,
    /// Whether the ports of its own node that are not listed here work locally.
    pub covers_own_ports: bool,
    /// The nodes that do not answer at all.
    pub silent_hosts: Vec<IpAddr>,
    /// The TCP ports of ready endpoints that fail on nodes that answer.
    pub failed_ports: Vec<(IpAddr, u16)>,
}

impl ProbeReport {
    /// The maximum length of each list.
    pub const MAX_ITEMS: usize = 64;

    /// Whether connections to a port fail.
    pub fn fails(&self, host: IpAddr, port: u16) -> bool {
        self.silent_hosts.contains(&host) || self.failed_ports.contains(&(host, port))
    }
}
