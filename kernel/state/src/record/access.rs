//! Authentication, authorization and audit records.

use core::net::IpAddr;
use std::fmt;

use kelson_model::access::{Role, Subject};
use kelson_model::code::ToldCode;
use kelson_model::id::{Digest, Index, TokenId};
use kelson_model::object::Namespace;
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::time::{ClusterTime, WallTime};

/// Maximum number of valid tokens.
pub const MAX_TOKENS: usize = 1000;

/// Maximum number of locked-out subjects.
pub const MAX_LOCKOUTS: usize = 10_000;

/// The duration of a lockout. No certificate or token is valid for longer.
pub const LOCKOUT_DURATION: Millis = Millis(366 * 24 * 60 * 60 * 1000);

/// Maximum number of role grants.
pub const MAX_GRANTS: usize = 10_000;

/// A join token for nodes or an access token for a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRecord {
    /// Its permanent ID: the index of the entry that created it.
    pub id: TokenId,
    /// The bearer's role.
    pub role: Role,
    /// Limits a user's role to this namespace and its descendants; `None` means cluster-wide.
    pub namespace: Option<Namespace>,
    /// The bearer's name.
    pub name: String,
    /// The hash of its secret, which is never stored.
    pub hash: Digest,
    /// Its creator.
    pub by: Principal,
    /// When it was created.
    pub created: ClusterTime,
    /// The wall time of its creation.
    pub created_wall: WallTime,
    /// Its lifetime.
    pub ttl: Millis,
    /// How many nodes may join with it; 0 for a user token.
    pub uses: u32,
    /// The nodes that have joined with it.
    pub joined: Vec<JoinedNode>,
}

impl TokenRecord {
    /// Whether it has expired by either clock, so that a clock that stopped or was set back cannot
    /// extend it.
    pub fn has_expired(&self, now: ClusterTime, wall: WallTime) -> bool {
        self.remaining(now, wall) == Millis(0)
    }

    /// The time until it expires.
    pub fn remaining(&self, now: ClusterTime, wall: WallTime) -> Millis {
        let by_cluster = self.ttl.0.saturating_sub(now.since(self.created).0);
        let end = self.created_wall.0.saturating_add(self.ttl.0);
        Millis(by_cluster.min(end.saturating_sub(wall.0)))
    }
}

/// The subject and scope of a grant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantKey {
    /// The grantee.
    pub who: Subject,
    /// Applies in this namespace and its descendants; `None` means cluster-wide.
    pub namespace: Option<Namespace>,
}

impl fmt::Display for GrantKey {
    /// `alice in shop`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.namespace {
            Some(namespace) => write!(f, "{} in {namespace}", self.who),
            None => write!(f, "{}", self.who),
        }
    }
}

/// A role that was granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Grant {
    /// The role.
    pub role: Role,
    /// Who granted it.
    pub by: Principal,
    /// When it was granted, for display.
    pub created: WallTime,
}

/// An identity provider whose tokens authenticate users.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// The required issuer claim.
    pub issuer: String,
    /// The required audience claim.
    pub audience: String,
    /// The claim that holds the user's name.
    pub name_claim: String,
    /// The claim that holds their groups.
    pub groups_claim: String,
    /// Where its keys are.
    pub keys: KeySource,
}

/// Where the keys of an identity provider are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// Found by OpenID Connect discovery.
    Discovered,
    /// At this URL.
    Url(String),
    /// An inline JWK set.
    Inline(String),
}

/// The CAs that the cluster trusts, after the first rotation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedCas {
    /// Their PEM certificates, oldest first: one, or two during a rotation.
    pub trusted: Vec<String>,
    /// Whether the newest one already issues certificates.
    pub newest_issues: bool,
    /// The entry of the latest rotation step.
    pub since: Index,
}

/// The record of a locked-out subject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lockout {
    /// Who imposed it.
    pub by: Principal,
    /// When it was imposed, for display.
    pub created: WallTime,
    /// When it expires; `None` means never.
    pub until: Option<WallTime>,
}

impl Lockout {
    /// Whether all credentials that it covers have expired.
    pub fn has_expired(&self, wall: WallTime) -> bool {
        self.until.is_some_and(|until| until < wall)
    }
}

/// A node that joined with a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedNode {
    /// The digest of its public key.
    pub key: Digest,
    /// Its numeric ID.
    pub id: u64,
}

/// The audit record of one request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditRecord {
    /// The entry.
    pub index: Index,
    /// The time of the request.
    pub at: WallTime,
    /// The caller.
    pub by: Principal,
    /// The caller's address; `None` for a caller on a member's node.
    pub from: Option<IpAddr>,
    /// The command, `setField`.
    pub action: String,
    /// The target, such as `Service shop/web /spec/instances`. Members compare it, so its format
    /// must never change.
    pub target: String,
    /// The error code, if it was rejected.
    pub refused: Option<ToldCode>,
    /// Whose share of the log it counts against; empty for the cluster itself.
    pub tenant: String,
    /// The member that received the request.
    #[cfg(feature = "next")]
    pub member: kelson_model::id::MemberId,
}

impl AuditRecord {
    /// Maximum number of retained records.
    pub const MAX_RETAINED: usize = 10_000;
    /// Maximum total size of the retained records.
    pub const MAX_RETAINED_BYTES: usize = 2 << 20;

    /// Its approximate size.
    pub(crate) fn bytes(&self) -> usize {
        const FIXED: usize = 160;
        let by = self.by.actor.len() + self.by.via.len();
        FIXED + by + self.action.len() + self.target.len() + self.tenant.len()
    }
}
