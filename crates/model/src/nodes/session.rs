//! The reasons why an agent's session ends.

use serde::{Deserialize, Serialize};

/// Why a session has ended or was rejected. Agents branch on this, never on the accompanying
/// message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SessionEnd {
    /// The kernel does not know the agent's id.
    UnknownAgent,
    /// The agent's id is bound to another data directory.
    OtherDirectory,
    /// The agent belongs to another cluster.
    OtherCluster,
    /// A newer process of the agent has attached.
    Superseded,
    /// The same process has attached once more.
    Replaced,
    /// No message came within the lease.
    Silent,
    /// The agent violated the protocol.
    Misspoken,
    /// The kernel temporarily cannot commit updates, or is shutting down.
    Unavailable,
}

impl SessionEnd {
    /// All of them.
    pub const ALL: [SessionEnd; 8] = [
        Self::UnknownAgent,
        Self::OtherDirectory,
        Self::OtherCluster,
        Self::Superseded,
        Self::Replaced,
        Self::Silent,
        Self::Misspoken,
        Self::Unavailable,
    ];

    /// Whether reconnecting is pointless, because this process may no longer act as the agent.
    pub fn is_final(self) -> bool {
        match self {
            Self::UnknownAgent | Self::OtherDirectory | Self::OtherCluster | Self::Superseded => {
                true
            }
            Self::Replaced | Self::Silent | Self::Misspoken | Self::Unavailable => false,
        }
    }
}
