//! What ending an override would do, and the rolled-back releases that it could bring back.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster_move::Preflight;
use crate::id::{Digest, Index, Revision};
use crate::object::ObjectKey;
use crate::ownership::EarlierClusters;

/// What the reconciler has found in revisions that a source does not apply now. The kernel reads
/// no repository, so it decides requests by this.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct Outlook {
    /// While the source is pinned: the revision that an unpin would apply.
    pub waiting: Option<Box<WaitingRevision>>,
    /// The suspended objects whose manual changes git has taken up, each with its generation.
    pub committed: Vec<(ObjectKey, u64)>,
    /// The preceding environment's revision, if its promotion would change nothing.
    pub unchanged: Option<Revision>,
    /// A new [selection](crate::declared::selection_digest) that changes no object any more.
    pub selection: Option<Digest>,
    /// While this cluster claims the Environment: where its history has assigned it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub earlier_clusters: Option<EarlierClusters>,
    /// While the Environment moves here: whether its revision could be applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preflight: Option<Preflight>,
}

impl Outlook {
    /// Maximum length of `committed`.
    pub const MAX_COMMITTED: usize = 500;

    /// Whether it reports nothing.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The revision that waits behind a pin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaitingRevision {
    /// The newest commit, or the promoted one.
    pub revision: Revision,
    /// Its author.
    pub by: Option<String>,
    /// The objects for which it still has the release that the pin rolled back.
    pub restores: Vec<ObjectKey>,
}

/// A release that was rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RolledBack {
    /// Its object.
    pub object: ObjectKey,
    /// Its digest; absent if the rollback recreated a deleted object.
    pub release: Option<Digest>,
    /// A revision that contains it.
    pub revision: Revision,
    /// The source's revisions contained it from this log entry on.
    pub from: Index,
    /// The log entry and revision that replaced it; absent while git still has it.
    pub until: Option<(Index, Revision)>,
    /// How it was rolled back.
    pub cause: RollbackCause,
    /// Whether only a pin keeps it from running, or the hold that follows the pin's expiry.
    pub is_under_pin: bool,
}

impl RolledBack {
    /// Maximum number per source. The oldest are dropped.
    pub const MAX_PER_SOURCE: usize = 200;
}

/// How a release was rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum RollbackCause {
    /// `kelson rollout undo`, or its scheduler.
    Workload,
    /// A pin to an earlier revision.
    Pin,
    /// A revert in git, or a pin to another revision. A later pin may return to it.
    Replaced,
}
