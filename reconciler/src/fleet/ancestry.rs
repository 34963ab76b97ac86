//! Finds the revisions of instances that are not in the history of their fleet's revision.

use std::collections::BTreeSet;

use kelson_model::id::Revision;

/// The known ancestors of the last revision. Each instance can have its own revision, so without
/// them a commit would walk the history once per instance.
#[derive(Debug, Default)]
pub(crate) struct Ancestry {
    tip: Option<Revision>,
    /// Includes `tip`.
    ancestors: BTreeSet<Revision>,
}

impl Ancestry {
    /// Those of `live` that are not ancestors of `tip`. `is_ancestor` returns `None` if the history
    /// is unreadable; such a revision is not lost, and is queried again by the next call.
    pub(crate) fn lost(
        &mut self,
        live: BTreeSet<Revision>,
        tip: &Revision,
        is_ancestor: impl Fn(&Revision, &Revision) -> Option<bool>,
    ) -> BTreeSet<Revision> {
        let last = self.tip.replace(tip.clone());
        if last.is_none_or(|it| is_ancestor(&it, tip) != Some(true)) {
            self.ancestors.clear();
        }
        self.ancestors.retain(|it| live.contains(it));
        self.ancestors.insert(tip.clone());
        let mut lost = BTreeSet::new();
        for revision in live {
            if self.ancestors.contains(&revision) {
                continue;
            }
            match is_ancestor(&revision, tip) {
                Some(true) => self.ancestors.insert(revision),
                Some(false) => lost.insert(revision),
                None => false,
            };
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::cell::Cell;

    use super::*;

    fn commit(number: u32) -> Revision {
        format!("{number:040}").parse().unwrap()
    }

    #[test]
    fn a_new_commit_costs_one_ancestry_query_for_any_number_of_instances() {
        let (mut ancestry, queries) = (Ancestry::default(), Cell::new(0));
        // The history is linear.
        let mut lost = |newest_live: u32, tip: u32| {
            let live = (1..=newest_live).map(commit).collect();
            let lost = ancestry.lost(live, &commit(tip), |old, new| {
                queries.set(queries.get() + 1);
                Some(old.as_str() <= new.as_str())
            });
            (Vec::from_iter(lost), queries.take())
        };
        assert_eq!(lost(50, 51), (Vec::new(), 50));
        assert_eq!(lost(51, 52), (Vec::new(), 1));
        // A rollback loses the later commits.
        assert_eq!(lost(52, 50).0, [commit(51), commit(52)]);
    }
}
