//! The deployment history: the outcome of each source's revisions, with author and time.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::alert::Alert;
use crate::id::{Digest, Index, Revision};
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::time::{WallTime, rfc3339};

/// The kind of a history row.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// A revision, or a part of it, was accepted.
    Applied,
    /// A manual change was reverted.
    Restored,
    /// It has errors.
    Refused,
    /// It is held.
    Held,
    /// A user has released it.
    Confirmed,
    /// All of the source's objects are healthy.
    Healthy,
    /// An object is unhealthy and not progressing.
    Degraded,
    /// A user has set a field, declared a source, stopped a task or skipped a workload.
    Edited,
    /// An override was set.
    Overridden,
    /// An override was lifted or has expired.
    Lifted,
    /// The source was removed.
    Removed,
    /// An alert began. Only notifications have this outcome.
    Firing,
    /// An alert ended. Only notifications have this outcome.
    Resolved,
}

impl Outcome {
    /// Its name in manifests and JSON.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::Restored => "restored",
            Self::Refused => "refused",
            Self::Held => "held",
            Self::Confirmed => "confirmed",
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Edited => "edited",
            Self::Overridden => "overridden",
            Self::Lifted => "lifted",
            Self::Removed => "removed",
            Self::Firing => "firing",
            Self::Resolved => "resolved",
        }
    }
}

/// What was done to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// It was created.
    Created,
    /// Its specification changed.
    Changed,
    /// It was deleted.
    Removed,
    /// Another source adopted it.
    Transferred,
    /// It was renamed to this key.
    Renamed,
    /// Its previous key. This directly follows the change with the new one.
    Formerly,
}

impl Operation {
    /// Whether it produces a new generation.
    pub fn creates_generation(self) -> bool {
        matches!(self, Self::Created | Self::Changed)
    }
}

/// A change to one object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The object.
    pub object: ObjectKey,
    /// The kind of change.
    pub operation: Operation,
    /// Its generation afterwards.
    pub generation: u64,
    /// JSON pointers to the changed fields, never their values. They cover every difference: if
    /// they are too many or too long, their parents are listed instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    /// A workload's release afterwards. It equals `generation` if this change began it.
    #[serde(default, skip_serializing_if = "crate::source::is_zero")]
    pub release: u64,
    /// The newest commit of the revision that made this change, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<crate::release::CommitRef>,
}

impl Change {
    /// A change without fields, release or commit.
    pub fn new(object: ObjectKey, operation: Operation, generation: u64) -> Self {
        Self {
            object,
            operation,
            generation,
            fields: Vec::new(),
            release: 0,
            commit: None,
        }
    }

    /// Maximum number of fields per change.
    pub const MAX_FIELDS: usize = 10;
    /// Maximum length of a field's pointer, in bytes.
    pub const MAX_POINTER: usize = 100;
}

/// One row of the history; `kelson history -o json` prints one per line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Happening {
    /// Counts up from 1. Alerts take numbers too.
    pub number: u64,
    /// The log index.
    pub index: Index,
    /// The wall-clock time.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// A user, the commit's author, or the reconciler.
    pub by: Principal,
    /// The source's name.
    pub source: String,
    /// The revision that it is about.
    pub revision: Option<Revision>,
    /// What happened.
    pub outcome: Outcome,
    /// A message of at most [`Happening::MAX_MESSAGE`] characters.
    pub message: String,
    /// The first [`Happening::MAX_CHANGES`] objects that were touched.
    pub changes: Vec<Change>,
    /// The number of omitted changes.
    pub more: u64,
    /// The digest of the plan that awaits approval, was approved, or is applied under an approval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Digest>,
    /// The alert that is firing or resolved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<Box<Alert>>,
}

impl Happening {
    /// Maximum number of retained rows.
    pub const MAX_ROWS: usize = 5000;
    /// Maximum total number of changes and fields in all rows. Beyond it, the oldest rows are
    /// dropped.
    pub const MAX_TOTAL_CHANGES: usize = 50_000;
    /// Maximum number of changes per row.
    pub const MAX_CHANGES: usize = 1000;
    /// Maximum length of a message, in characters.
    pub const MAX_MESSAGE: usize = 500;

    /// The number of its changes plus their fields.
    pub fn change_count(&self) -> usize {
        self.changes.iter().map(|it| 1 + it.fields.len()).sum()
    }
}
