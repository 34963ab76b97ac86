//! Staged revisions, client sessions, kernel members and namespaces.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use kelson_model::id::{Digest, MemberId, Revision};
use kelson_model::member::MemberDescription;
use kelson_model::object::{DesiredObject, ObjectKey};
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use serde::Deserialize;

use crate::reply::Reply;

/// The objects of a revision that is staged but not yet accepted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Staged {
    /// The revision.
    pub revision: Revision,
    /// The number of parts received.
    pub parts: u32,
    /// The objects to apply.
    pub objects: Vector<Arc<DesiredObject>>,
    /// The objects to prune.
    #[serde(default)]
    pub prune: Vector<ObjectKey>,
}

/// A client session, which ensures that a retried request is applied once.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The highest sequence of its requests.
    pub sequence: u64,
    /// The reply to that request.
    pub reply: Reply,
    /// The time of its last request. The longest idle sessions are evicted first.
    pub at: ClusterTime,
    /// The retained replies to earlier requests.
    #[serde(skip)]
    pub earlier: OrdMap<u64, Reply>,
    /// Lower sequence numbers that have not arrived and still may.
    #[serde(skip)]
    pub gaps: OrdSet<u64>,
}

/// One member of the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    /// Its permanent ID.
    pub id: MemberId,
    /// The key that it joined with; `None` if it bootstrapped the cluster or has not joined yet.
    pub key: Option<Digest>,
    /// Its self-description.
    pub description: MemberDescription,
    /// When it was removed, if it was.
    pub removed_at: Option<ClusterTime>,
}

impl MemberRecord {
    /// Whether it was removed.
    pub fn is_removed(&self) -> bool {
        self.removed_at.is_some()
    }
}

/// The stored record of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamespaceRecord {
    /// Its fair-share weight, unless a manifest sets one.
    pub weight: u32,
    /// The usage of its own tasks. `State::usage_of` includes its descendants.
    pub used: Resources,
}

impl Default for NamespaceRecord {
    fn default() -> Self {
        Self {
            weight: 1,
            used: Resources::default(),
        }
    }
}
