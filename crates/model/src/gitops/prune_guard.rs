//! The prune guard: holds a revision that would delete suspiciously many objects.
//!
//! It counts automatically pruned objects (`lifecycle.prune: auto`), including those of recent
//! revisions, so ten commits with one deletion each count like one commit with ten. Objects that
//! are never pruned, or need their own confirmation, are excluded from the denominator, since they
//! would make a deletion look smaller. The same rule holds a framework upgrade, by the tasks that
//! it would stop.

use crate::quantity::Millis;

/// The default time window in which deletions are summed: one hour.
pub const DEFAULT_WINDOW: Millis = Millis(3_600_000);

/// The counts that describe a revision's deletions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct PruneCounts {
    /// All existing objects.
    pub existing: usize,
    /// Those that the revision still declares.
    pub wanted: usize,
    /// Existing objects that may be pruned automatically.
    pub prunable: usize,
    /// Those of them that the revision no longer declares.
    pub pruned: usize,
    /// Objects that recent revisions pruned automatically.
    pub recent: usize,
}

/// Whether a revision needs confirmation: it would leave none of two or more objects, or more than
/// half *and* more than three would be deleted.
pub fn should_hold(counts: PruneCounts) -> bool {
    let gone = counts.pruned.saturating_add(counts.recent);
    let before = counts.prunable.saturating_add(counts.recent);
    let prunes_all = counts.wanted == 0 && counts.existing.saturating_add(counts.recent) >= 2;
    let prunes_majority = gone > 3 && gone.saturating_mul(2) > before;
    counts.pruned > 0 && (prunes_all || prunes_majority)
}

#[cfg(test)]
mod tests {
    use super::{PruneCounts, should_hold};

    /// A source whose objects may all be pruned automatically.
    fn plain(existing: usize, pruned: usize) -> PruneCounts {
        PruneCounts {
            existing,
            wanted: existing - pruned,
            prunable: existing,
            pruned,
            recent: 0,
        }
    }

    #[test]
    fn the_guard_holds_when_nothing_would_be_left_of_two_or_more() {
        assert!(should_hold(plain(2, 2)));
        assert!(should_hold(plain(3, 3)));
        assert!(!should_hold(plain(1, 1)));
        assert!(!should_hold(plain(2, 1)));
        assert!(!should_hold(plain(0, 0)));
    }

    #[test]
    fn the_guard_holds_when_more_than_half_and_more_than_three_would_be_pruned() {
        assert!(should_hold(plain(6, 4)));
        assert!(should_hold(plain(7, 4)));
        assert!(!should_hold(plain(8, 4)), "half is not more than half");
        assert!(!should_hold(plain(4, 3)), "three is not more than three");
        assert!(!should_hold(plain(100, 50)));
        assert!(should_hold(plain(100, 51)));
    }

    #[test]
    fn objects_that_stay_anyway_do_not_make_a_deletion_look_small() {
        let counts = PruneCounts {
            existing: 10,
            wanted: 6,
            prunable: 4,
            pruned: 4,
            recent: 0,
        };
        assert!(
            should_hold(counts),
            "six objects under `prune: never` are no reason to let four others go"
        );
        let nothing_left = PruneCounts {
            existing: 7,
            wanted: 0,
            prunable: 1,
            pruned: 1,
            recent: 0,
        };
        assert!(should_hold(nothing_left));
    }

    #[test]
    fn deletions_across_commits_are_summed() {
        let mut recent = 0;
        let mut left = 8;
        let mut steps = 0;
        while !should_hold(PruneCounts {
            recent,
            ..plain(left, 1)
        }) {
            left -= 1;
            recent += 1;
            steps += 1;
        }
        assert_eq!(steps, 4, "the fifth of eight waits");
        assert!(
            should_hold(PruneCounts {
                recent: 1,
                ..plain(1, 1)
            }),
            "the last of two"
        );
        assert!(
            !should_hold(PruneCounts {
                recent: 50,
                ..plain(1, 0)
            }),
            "a revision that takes nothing away is not held"
        );
    }
}
