//! Kernel members: their descriptions, status and membership changes.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::MemberId;
use crate::principal::Principal;
use crate::report::API_VERSION;

/// The range of cluster versions that a binary supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Supports {
    /// The lowest.
    pub oldest: u32,
    /// The highest.
    pub newest: u32,
}

/// A member's self-description.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MemberDescription {
    /// A display name, `[a-z0-9-]`, 1 to 63 characters.
    pub name: String,
    /// Where it listens, `host:port`.
    pub address: String,
    /// Its binary's version; empty until it has joined.
    pub version: String,
    /// The cluster versions that it supports.
    pub supports: Supports,
}

impl MemberDescription {
    /// Maximum length of a name.
    pub const MAX_NAME_BYTES: usize = 63;
    /// Maximum length of an address.
    pub const MAX_ADDRESS_BYTES: usize = 261;
    /// Maximum length of a version.
    pub const MAX_VERSION_BYTES: usize = 64;

    /// The validation error, if any.
    pub fn validation_error(&self) -> Option<String> {
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if self.name.is_empty()
            || self.name.len() > Self::MAX_NAME_BYTES
            || !self.name.chars().all(is_name)
        {
            return Some("a member name must be 1 to 63 characters of a-z, 0-9 and -".to_owned());
        }
        let port = self.address.rsplit_once(':').map(|(_, port)| port);
        let is_port = port.is_some_and(|port| port.parse::<u16>().is_ok_and(|port| port > 0));
        if !is_port || self.address.len() > Self::MAX_ADDRESS_BYTES {
            return Some(format!("'{}' is not host:port", short(&self.address)));
        }
        (self.version.len() > Self::MAX_VERSION_BYTES)
            .then(|| "a version must be at most 64 bytes".to_owned())
    }
}

fn short(text: &str) -> String {
    text.chars().take(80).collect()
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum MemberChange {
    /// Registers a new member, which joins once it starts at that address.
    Add {
        /// Its name.
        name: String,
        /// Where it will listen.
        address: String,
    },
    /// Promotes a learner to voter once it has caught up.
    Promote {
        /// The learner.
        member: MemberId,
    },
    /// Removes a member permanently.
    Remove {
        /// The member.
        member: MemberId,
    },
    /// Makes a voter the leader.
    Transfer {
        /// The new leader.
        member: MemberId,
    },
}

/// A membership change with its caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MemberRequest {
    /// The caller.
    pub principal: Principal,
    /// The change.
    pub change: MemberChange,
}

/// The member that a change affected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberAnswer {
    /// Its id: `mbr_4`.
    pub member: String,
}

/// A member's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MemberRole {
    /// It counts towards the quorum.
    Voter,
    /// It replicates the log but does not vote.
    Learner,
}

/// A member's Raft state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum MemberState {
    /// It is the leader.
    Leader,
    /// It is a follower.
    Follower,
    /// The leader cannot reach it.
    Unreachable,
}

/// One member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberRow {
    /// `mbr_1`.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Where it listens.
    pub address: String,
    /// Its Raft role.
    pub role: MemberRole,
    /// Its Raft state.
    pub state: MemberState,
    /// Its last replicated log index, if known.
    pub index: Option<u64>,
    /// How many entries it is behind the leader; absent: not known.
    pub lag: Option<u64>,
    /// Its binary's version; absent until it has joined.
    pub version: Option<String>,
}

/// All members.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberList {
    /// `kelson/v1`.
    pub api_version: String,
    /// `MemberList`.
    pub kind: String,
    /// The members, by id.
    pub items: Vec<MemberRow>,
}

impl MemberList {
    /// Creates the list.
    pub fn new(items: Vec<MemberRow>) -> Self {
        Self {
            api_version: API_VERSION.to_owned(),
            kind: "MemberList".to_owned(),
            items,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_a_name_and_an_address_with_a_port() {
        let of = |name: &str, address: &str| MemberDescription {
            name: name.to_owned(),
            address: address.to_owned(),
            ..MemberDescription::default()
        };
        for good in [of("a", "10.0.0.1:7460"), of("rack-1", "[::1]:1")] {
            assert_eq!(good.validation_error(), None);
        }
        for bad in [
            of("", "h:1"),
            of("A", "h:1"),
            of("a", "h"),
            of("a", "h:0"),
            of("a", "h:70000"),
        ] {
            assert!(bad.validation_error().is_some(), "{bad:?}");
        }
    }
}
