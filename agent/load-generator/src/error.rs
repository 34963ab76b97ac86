//! The errors of starting a fleet.

use kelson_model::id::ParseIdError;
use kelson_trust::{DialError, TrustError};

/// Why simulated agents could not join.
#[derive(Debug, thiserror::Error)]
pub enum FleetError {
    /// The plan has no agents, or there are too few tokens.
    #[error("no agents to join, or not enough join tokens for them")]
    NoAgents,
    /// Key, certificate or CA cannot be used.
    #[error("the agents cannot join: {0}")]
    Trust(#[from] TrustError),
    /// No member answers.
    #[error("no cluster member responds: {0}")]
    Unreachable(#[from] DialError),
    /// The connection was lost.
    #[error("the connection to a member was lost: {0}")]
    Io(#[from] std::io::Error),
    /// The response cannot be parsed.
    #[error("cannot parse a member's response: {0}")]
    Answer(#[from] serde_json::Error),
    /// The cluster returned an invalid ID.
    #[error("cannot parse a member's response: {0}")]
    Id(#[from] ParseIdError),
    /// The cluster rejected the request, or the server is not a member.
    #[error("{0}")]
    Refused(String),
}
