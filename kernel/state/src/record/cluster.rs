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

/// Objects of a revision that lie beside the state until they are accepted.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Staged {
    /// The revision.
    pub revision: Revision,
    /// How many parts have come.
    pub parts: u32,
    /// What has come.
    pub objects: Vector<Arc<DesiredObject>>,
    /// What is to go.
    #[serde(default)]
    pub prune: Vector<ObjectKey>,
}

/// What the kernel remembers of a client, so that a repeated request is carried out once.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Client {
    /// The highest sequence of its requests.
    pub sequence: u64,
    /// What that one was answered.
    pub reply: Reply,
    /// When it last asked; the longest silent ones are dropped first.
    pub at: ClusterTime,
    /// What those before it were answered, as far as they are kept.
    #[serde(skip)]
    pub earlier: OrdMap<u64, Reply>,
    /// Sequences below the highest that have not come, and that may still come.
    #[serde(skip)]
    pub gaps: OrdSet<u64>,
}

/// One member of the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberRecord {
    /// Names it for ever.
    pub id: MemberId,
    /// The key that it joined with; absent: it has founded the cluster, or has not come yet.
    pub key: Option<Digest>,
    /// What it says about itself.
    pub description: MemberDescription,
    /// Since when it is no member any more, where it is none.
    pub dismissed: Option<ClusterTime>,
}

impl MemberRecord {
    /// Whether it is no member any more.
    pub fn is_dismissed(&self) -> bool {
        self.dismissed.is_some()
    }
}

/// What the kernel keeps of one namespace.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NamespaceRecord {
    /// Its weight in fair share, where no manifest says another one.
    pub weight: u32,
    /// What its own tasks hold; [`State::held_in`](crate::state::State::held_in) says what those
    /// below it hold as well.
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
