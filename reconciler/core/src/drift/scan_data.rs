//! The input and the result of a drift scan.

use kelson_model::drift::{DriftItem, FieldDrift};
use kelson_model::object::ObjectKey;
use kelson_model::time::WallTime;

use crate::manifest::{Kinds, LoadedCommit};
use crate::observed::{Observed, ObservedTask};

/// The input of a drift scan.
#[derive(Debug, Clone, Copy)]
pub struct ScanInput<'a> {
    /// The source to scan. Objects of other sources are skipped.
    pub source: &'a str,
    /// The manifests of the applied revision, for file positions. `None` if it cannot be read.
    pub manifests: Option<&'a LoadedCommit>,
    /// The kinds, for normalizing specifications.
    pub kinds: Option<&'a Kinds>,
    /// The kernel's objects.
    pub observed: &'a Observed,
    /// A superset of the manually changed objects.
    pub manually_changed: &'a Observed,
    /// The kernel's tasks, terminal ones included.
    pub tasks: &'a [ObservedTask],
    /// The agents' current findings. The kernel opens and heals these itself; the scan passes them
    /// on with their positions in git.
    pub agents: &'a [DriftItem],
    /// The kernel's open and recently healed items. Those of the agent plane are ignored.
    pub ledger: &'a [DriftItem],
    /// The pinned digests whose tags have moved.
    pub moved_tags: &'a [(ObjectKey, FieldDrift)],
    /// For `firstSeen` and `healedAt`.
    pub now: WallTime,
}

/// The result of a drift scan.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ScanResult {
    /// All open items, and those that have just healed, in a stable order.
    pub items: Vec<DriftItem>,
    /// The items that the ledger must record. Never includes the agents' findings, which the kernel
    /// already has.
    pub updates: Vec<DriftItem>,
    /// Counts of the open items that do not fit in the ledger.
    pub unlisted: Unlisted,
}

/// Counts of open items that do not fit in the ledger, by the limit that they exceed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Unlisted {
    /// Items over the count limit.
    pub by_count: usize,
    /// Items over the size limit.
    pub by_size: usize,
}

impl Unlisted {
    /// The total.
    pub fn count(self) -> usize {
        self.by_count + self.by_size
    }
}

impl ScanResult {
    /// Whether the ledger needs an update.
    pub fn has_updates(&self) -> bool {
        !self.updates.is_empty()
    }
}
