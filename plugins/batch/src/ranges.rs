//! A set of indexes, stored compactly as ranges.

use serde::{Deserialize, Serialize};

/// Sorted, non-adjacent, half-open ranges.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Ranges(Vec<(u32, u32)>);

impl Ranges {
    pub(crate) fn contains(&self, index: u32) -> bool {
        let position = self.0.partition_point(|(_, end)| *end <= index);
        self.0
            .get(position)
            .is_some_and(|(first, _)| *first <= index)
    }

    pub(crate) fn insert(&mut self, index: u32) {
        let from = self.0.partition_point(|(_, end)| *end < index);
        let to = self.0.partition_point(|(first, _)| *first <= index + 1);
        let touched = self.0.get(from..to).unwrap_or_default();
        let first = touched
            .first()
            .map_or(index, |(first, _)| index.min(*first));
        let end = touched.last().map_or(0, |(_, end)| *end).max(index + 1);
        self.0.splice(from..to, [(first, end)]);
    }

    /// The indexes below `end` that are not in it, in order.
    pub(crate) fn missing(&self, end: u32) -> impl Iterator<Item = u32> {
        let firsts = std::iter::once(0).chain(self.0.iter().map(|(_, end)| *end));
        let ends = self.0.iter().map(|(first, _)| *first).chain([end]);
        firsts.zip(ends).flat_map(|(first, end)| first..end)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn it_behaves_like_a_set_and_merges_into_one_range() {
        let (mut ranges, mut set) = (Ranges::default(), BTreeSet::new());
        for index in (0..200).map(|step| step * 37 % 100) {
            ranges.insert(index);
            set.insert(index);
            let missing = (0..100).filter(|it| !set.contains(it));
            assert!(ranges.missing(100).eq(missing));
            assert!((0..101).all(|it| ranges.contains(it) == set.contains(&it)));
        }
        assert_eq!(ranges.0, [(0, 100)]);
    }
}
