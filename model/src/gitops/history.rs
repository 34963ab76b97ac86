//! History: what has become of the revisions of sources, with who and when.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::id::{Digest, Index, Revision};
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::time::{WallTime, rfc3339};

/// What has happened.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum Outcome {
    /// A revision, or a part of it, was accepted.
    Applied,
    /// What was changed by hand was put back.
    Restored,
    /// It has errors.
    Refused,
    /// It waits.
    Held,
    /// A person has released it.
    Confirmed,
    /// All objects of the source do well with it.
    Healthy,
    /// One does not, and is not on its way.
    Degraded,
    /// A person has set a field, declared a source, stopped a task or skipped a workload.
    Edited,
    /// An override has begun.
    Overridden,
    /// An override was ended, or its time is over.
    Lifted,
    /// The source is declared no more.
    Removed,
}

impl Outcome {
    /// As manifests and JSON have it.
    pub fn word(self) -> &'static str {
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
        }
    }
}

/// What was done to an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// It was made.
    Created,
    /// Its specification is another.
    Changed,
    /// It has gone.
    Removed,
    /// Another source has it now.
    Transferred,
    /// It has this name now.
    Renamed,
    /// It had this name until now; this follows the change that has the new one.
    Formerly,
}

impl Operation {
    /// Whether a generation has come of it.
    pub fn sets(self) -> bool {
        matches!(self, Self::Created | Self::Changed)
    }
}

/// One object that was touched.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// Which.
    pub object: ObjectKey,
    /// How.
    pub operation: Operation,
    /// Its generation afterwards.
    pub generation: u64,
    /// Where its specification is another, as JSON pointers; never a value. They cover all that
    /// differs: in place of too many, or too long ones, stands what they are in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
}

impl Change {
    /// How many fields one names, at most.
    pub const MAX_FIELDS: usize = 10;
    /// Most bytes of a field's pointer.
    pub const MAX_POINTER: usize = 100;
}

/// One row of the history; `kelson history -o json` prints one a line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Happening {
    /// Counts up from 1, without gaps.
    pub number: u64,
    /// The entry of the log.
    pub index: Index,
    /// When.
    #[serde(with = "rfc3339")]
    #[schemars(with = "String")]
    pub at: WallTime,
    /// Who: a person, the author of the commit, or the reconciler.
    pub by: Principal,
    /// The source's name.
    pub source: String,
    /// The revision that it is about.
    pub revision: Option<Revision>,
    /// What.
    pub outcome: Outcome,
    /// A sentence of at most [`Happening::MAX_MESSAGE`] characters.
    pub message: String,
    /// The first [`Happening::MAX_CHANGES`] objects that were touched.
    pub changes: Vec<Change>,
    /// How many more were.
    pub more: u64,
    /// The digest of the plan that waits for approval, is approved, or is carried out by that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<Digest>,
}

impl Happening {
    /// How many rows are kept, at most.
    pub const KEPT: usize = 5000;
    /// How many changes and fields all rows together name, at most; beyond it the oldest rows go.
    pub const KEPT_CHANGES: usize = 50_000;
    /// How many changes one row names, at most.
    pub const MAX_CHANGES: usize = 1000;
    /// Most characters of a message.
    pub const MAX_MESSAGE: usize = 500;

    /// How many changes and fields it names.
    pub fn named(&self) -> usize {
        self.changes.iter().map(|it| 1 + it.fields.len()).sum()
    }
}

/// The newest revision that was healthy before the last change, and has not failed since. `rows`:
/// the newest first. Going back is no change, so that a second rollback goes further.
pub fn last_good(rows: &[Happening]) -> Option<&Revision> {
    let is_applied = |row: &Happening| row.outcome == Outcome::Applied;
    let came = |revision: &Option<Revision>| {
        rows.iter()
            .rposition(|row| is_applied(row) && row.revision == *revision)
    };
    let current = came(&rows.iter().find(|row| is_applied(row))?.revision)?;
    let has_changed = |(place, row): &(usize, &Happening)| {
        is_applied(row)
            && !row.changes.is_empty()
            && came(&row.revision) >= Some(current.max(*place))
    };
    let changed = came(&rows.iter().enumerate().find(has_changed)?.1.revision)?;
    let is_good = |(place, row): &(usize, &Happening)| {
        row.outcome == Outcome::Healthy
            && came(&row.revision) > Some(changed)
            && !has_failed(row, rows.iter().take(*place).rev())
    };
    let (_, good) = rows.iter().enumerate().skip(changed).find(is_good)?;
    good.revision.as_ref()
}

/// Whether the revision of a row is degraded in the rows after it, the oldest first: itself, or one
/// that has taken its place and changed nothing.
fn has_failed<'a>(row: &Happening, mut later: impl Iterator<Item = &'a Happening>) -> bool {
    let mut still_runs = true;
    later.any(|it| {
        let is_same = it.revision == row.revision;
        still_runs &= is_same || it.outcome != Outcome::Applied || it.changes.is_empty();
        it.outcome == Outcome::Degraded && (is_same || still_runs)
    })
}
