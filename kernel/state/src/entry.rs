//! Log entries: a command with its caller, time and request ID.

use core::net::IpAddr;

#[cfg(feature = "next")]
use kelson_model::id::MemberId;
use kelson_model::principal::Principal;
use kelson_model::time::{ClusterTime, WallTime};
use serde::Deserialize;

use crate::command::Command;

/// One log entry: a command with its caller, time and deduplication key.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// The caller.
    pub principal: Principal,
    /// Cluster time at the proposer.
    pub at: ClusterTime,
    /// Wall time at the proposer, for display.
    pub wall: WallTime,
    /// The proposer's term.
    pub term: u64,
    /// The client ID and the request's sequence number; `None` for the kernel's own entries.
    pub client: Option<(String, u64)>,
    /// The start of the client's session, as reported to it then. Older entries lack it.
    #[serde(skip)]
    pub since: Option<ClusterTime>,
    /// The origin of an external request; `None` if the kernel, an agent or a member acts on its
    /// own.
    #[serde(skip)]
    pub asked: Option<RequestOrigin>,
    /// The command to apply.
    pub command: Command,
}

/// Where an external request came from and how it was authorized. The kernel's own entries have
/// none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RequestOrigin {
    /// The revision of the access rules that authorized it.
    pub rules_revision: u64,
    /// The caller's address; `None` for a caller on a member's node.
    pub from: Option<IpAddr>,
    /// Whether the caller is below a cluster-wide operator.
    pub by_team: bool,
    /// The [fingerprint](crate::authz::SignatureCheck::fingerprint) of the signature check that it
    /// has passed, if it needed one.
    pub signature_check: Option<[u8; 32]>,
    /// The member that received it.
    #[cfg(feature = "next")]
    pub member: MemberId,
}
