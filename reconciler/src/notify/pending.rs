//! The commits that one receiver last saw as pending, and when they are superseded.

use std::collections::BTreeMap;

use kelson_model::history::{Happening, Outcome};
use kelson_model::id::Revision;

/// By source. Each has at most two: one that is rolling out, and one that is held.
#[derive(Default)]
pub(super) struct PendingCommits {
    applied: BTreeMap<String, Revision>,
    held: BTreeMap<String, Revision>,
}

impl PendingCommits {
    /// Records an event, and returns the commits that will get no result because of it.
    pub(super) fn record(&mut self, event: &Happening) -> Vec<Revision> {
        let (source, Self { applied, held }) = (&event.source, self);
        if event.outcome == Outcome::Removed {
            return applied
                .remove(source)
                .into_iter()
                .chain(held.remove(source))
                .collect();
        }
        let Some(commit) = &event.revision else {
            return Vec::new();
        };
        let settle = |commits: &mut BTreeMap<String, Revision>| {
            if commits.get(source) == Some(commit) {
                commits.remove(source);
            }
        };
        let mut superseded = Vec::new();
        match event.outcome {
            Outcome::Applied => {
                superseded.extend(applied.insert(source.clone(), commit.clone()));
                superseded.extend(held.remove(source));
            }
            Outcome::Held => superseded.extend(held.insert(source.clone(), commit.clone())),
            Outcome::Refused => {
                settle(applied);
                superseded.extend(held.remove(source));
            }
            Outcome::Healthy | Outcome::Degraded => {
                settle(applied);
                settle(held);
            }
            Outcome::Confirmed
            | Outcome::Restored
            | Outcome::Edited
            | Outcome::Overridden
            | Outcome::Lifted
            | Outcome::Removed => {}
        }
        superseded.retain(|it| it != commit && Some(it) != applied.get(source));
        superseded.dedup();
        superseded
    }
}
