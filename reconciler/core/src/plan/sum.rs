//! One digest of many, kept as they come and go.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdSet;
use kelson_model::id::{Digest, Digester};

type Hash = [u8; 32];

/// Names a set of digests, however it came about. Cheap to clone.
///
/// It is a tree of two levels: a change hashes those again that begin with the same byte. To add
/// them up would cost less, and whoever can commit many objects could then make any sum.
#[derive(Debug, Clone, Default)]
pub(super) struct Sum {
    all: OrdSet<Hash>,
    /// The digest of those that begin with each byte, where any do.
    groups: BTreeMap<u8, Hash>,
}

impl Sum {
    /// Takes some out, and then others in.
    pub(super) fn change(
        &mut self,
        gone: impl IntoIterator<Item = Digest>,
        come: impl IntoIterator<Item = Digest>,
    ) {
        let mut touched = BTreeSet::new();
        for hash @ [first, ..] in gone.into_iter().map(|it| it.to_bytes()) {
            self.all.remove(&hash);
            touched.insert(first);
        }
        for hash @ [first, ..] in come.into_iter().map(|it| it.to_bytes()) {
            self.all.insert(hash);
            touched.insert(first);
        }
        for first in touched {
            let bound = |rest: u8| std::array::from_fn(|at| if at == 0 { first } else { rest });
            let (low, high): (Hash, Hash) = (bound(0), bound(u8::MAX));
            let mut group = self.all.range(low..=high).peekable();
            match group.peek() {
                Some(_) => self.groups.insert(first, of_all(group).to_bytes()),
                None => self.groups.remove(&first),
            };
        }
    }

    pub(super) fn digest(&self) -> Digest {
        of_all(self.groups.values())
    }
}

fn of_all<'a>(hashes: impl Iterator<Item = &'a Hash>) -> Digest {
    let mut digester = Digester::default();
    hashes.for_each(|hash| digester.update(hash));
    digester.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_names_what_is_in_it_and_not_how_that_came_about() {
        let some = |range: std::ops::Range<u32>| range.map(|it| Digest::of(&it.to_le_bytes()));
        let (mut at_once, mut by_steps) = (Sum::default(), Sum::default());
        at_once.change([], some(900..1000));
        by_steps.change([], some(0..950));
        by_steps.change(some(0..901), some(900..999));
        assert_ne!(by_steps.digest(), at_once.digest());
        by_steps.change([], some(999..1000));
        assert_eq!(by_steps.digest(), at_once.digest());
    }
}
