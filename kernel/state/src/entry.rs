//! Log entries: a command with its caller, time and request ID.

use core::net::IpAddr;

#[cfg(feature = "next")]
use kelson_model::id::MemberId;
use kelson_model::principal::Principal;
use kelson_model::time::{ClusterTime, WallTime};
use serde::Deserialize;

use crate::command::Command;

/// One entry of the log: a command, who asks, when, and how often it may be carried out.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    /// Who asks.
    pub principal: Principal,
    /// Cluster time at the proposer.
    pub at: ClusterTime,
    /// Wall time at the proposer, for people.
    pub wall: WallTime,
    /// The proposer's term.
    pub term: u64,
    /// The client's name and the sequence of this request; absent: the kernel itself asks.
    pub client: Option<(String, u64)>,
    /// When that client began, as it was told then; entries of the version before do not say it.
    #[serde(skip)]
    pub since: Option<ClusterTime>,
    /// How somebody came to ask; absent: the kernel, an agent or a member does by itself.
    #[serde(skip)]
    pub asked: Option<Asked>,
    /// What is asked.
    pub command: Command,
}

/// How somebody came to ask for an entry; the kernel's own have none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Asked {
    /// The revision of the rules by which it was allowed.
    pub rules: u64,
    /// From where; absent: from the machine of a member.
    pub from: Option<IpAddr>,
    /// Which member.
    #[cfg(feature = "next")]
    pub member: MemberId,
}
