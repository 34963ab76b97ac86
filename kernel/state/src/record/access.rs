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

/// How many tokens may hold at a time, at most.
pub const MOST_TOKENS: usize = 1000;

/// How many names may be locked out at a time, at most.
pub const MOST_LOCKOUTS: usize = 10_000;

/// How long a name is locked out: no certificate and no token lives for longer.
pub const LOCKED_FOR: Millis = Millis(366 * 24 * 60 * 60 * 1000);

/// How many roles may be granted at a time, at most.
pub const MOST_GRANTS: usize = 10_000;

/// One token, by which machines join or a person is let in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRecord {
    /// Names it for ever: the index of the entry that made it.
    pub id: TokenId,
    /// What whoever shows it becomes.
    pub role: Role,
    /// Where the role of a person holds: there and below; absent: everywhere.
    pub namespace: Option<Namespace>,
    /// Whom it is for.
    pub name: String,
    /// The hash of its secret, which is kept nowhere.
    pub hash: Digest,
    /// Who made it.
    pub by: Principal,
    /// When.
    pub made: ClusterTime,
    /// The same, for people.
    pub made_wall: WallTime,
    /// How long it holds.
    pub ttl: Millis,
    /// How many machines may join by it; of a person's 0.
    pub uses: u32,
    /// Who has joined by it.
    pub joined: Vec<Joined>,
}

impl TokenRecord {
    /// Whether its time is over: by either clock, so that neither one that stood still nor one that
    /// was turned back lets it hold for longer.
    pub fn has_expired(&self, now: ClusterTime, wall: WallTime) -> bool {
        self.left(now, wall) == Millis(0)
    }

    /// How long it still holds.
    pub fn left(&self, now: ClusterTime, wall: WallTime) -> Millis {
        let by_cluster = self.ttl.0.saturating_sub(now.since(self.made).0);
        let end = self.made_wall.0.saturating_add(self.ttl.0);
        Millis(by_cluster.min(end.saturating_sub(wall.0)))
    }
}

/// For whom and where a role was granted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct GrantKey {
    /// Who has it.
    pub who: Subject,
    /// Where it holds: there and below; absent: everywhere.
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
    /// Which.
    pub role: Role,
    /// Who granted it.
    pub by: Principal,
    /// When, for people.
    pub made: WallTime,
}

/// An identity provider whose tokens let people in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// What its tokens say of who has issued them.
    pub issuer: String,
    /// For whom they have to be.
    pub audience: String,
    /// The claim that holds a person's name.
    pub name_claim: String,
    /// The claim that holds their groups.
    pub groups_claim: String,
    /// Where its keys are.
    pub keys: KeySource,
}

/// Where the keys of an identity provider are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// Where the issuer says, by the rules of OpenID Connect.
    Discovered,
    /// At this address.
    At(String),
    /// Here: a JWK set.
    Given(String),
}

/// The CAs that a cluster believes, once one was replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorities {
    /// Their certificates as PEM, the oldest first: one, or two while one takes the place of the
    /// other.
    pub believed: Vec<String>,
    /// Whether the newest of them certifies already.
    pub newest_certifies: bool,
    /// The entry that has made it so.
    pub since: Index,
}

/// Somebody who is let in no more.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lockout {
    /// Who has locked them out.
    pub by: Principal,
    /// When, for people.
    pub made: WallTime,
    /// Until when it has to be remembered; absent: for ever.
    pub until: Option<WallTime>,
}

impl Lockout {
    /// Whether nothing that it is about can hold any more.
    pub fn is_past(&self, wall: WallTime) -> bool {
        self.until.is_some_and(|until| until < wall)
    }
}

/// A machine that has joined by a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The digest of its public key.
    pub key: Digest,
    /// The number of its id.
    pub id: u64,
}

/// One change that somebody asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deed {
    /// The entry.
    pub index: Index,
    /// When.
    pub at: WallTime,
    /// Who.
    pub by: Principal,
    /// From where; absent: from the machine of a member.
    pub from: Option<IpAddr>,
    /// The command, `setField`.
    pub what: String,
    /// What it was about, `Service shop/web /spec/instances`. This is no sentence: members compare
    /// it, so it is spelled in one way for ever.
    pub about: String,
    /// Why it was refused; absent: it was done.
    pub refused: Option<ToldCode>,
    /// Whose share of the log it counts against; empty for the cluster itself.
    pub tenant: String,
    /// Which member was asked.
    #[cfg(feature = "next")]
    pub member: kelson_model::id::MemberId,
}

impl Deed {
    /// How many are kept, at most.
    pub const KEPT: usize = 10_000;
    /// How many bytes they take, at most.
    pub const KEPT_BYTES: usize = 2 << 20;

    /// About what it takes.
    pub(crate) fn bytes(&self) -> usize {
        const FIXED: usize = 160;
        let by = self.by.actor.len() + self.by.via.len();
        FIXED + by + self.what.len() + self.about.len() + self.tenant.len()
    }
}
