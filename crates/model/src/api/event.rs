//! Events: human-readable records of what applying a log entry did.

use serde::{Deserialize, Serialize};

use crate::id::Index;
use crate::object::ObjectKey;
use crate::principal::Principal;
use crate::time::WallTime;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Event {
    /// The log entry that caused it.
    pub index: Index,
    /// Its ordinal among the events of that entry, from 0.
    #[serde(default, skip_serializing_if = "is_first")]
    pub place: u32,
    /// The wall-clock time, for display.
    pub at: WallTime,
    /// A short, stable name: `TaskStarted`, `RevisionAccepted`.
    pub reason: String,
    /// The object it is about.
    pub object: Option<ObjectKey>,
    /// A human-readable message.
    pub message: String,
    /// The principal that caused it.
    pub by: Principal,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde hands it over this way"
)]
fn is_first(place: &u32) -> bool {
    *place == 0
}

impl Event {
    /// The number of events that the kernel retains.
    pub const MAX_RETAINED: usize = 1000;
}
