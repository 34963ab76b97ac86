//! Maintains the digest of a set of digests incrementally.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdSet;
use kelson_model::id::{Digest, Digester};

type Hash = [u8; 32];

/// A digest of a set, independent of the order of changes. Cheap to clone.
///
/// It is a two-level Merkle tree: a change rehashes the members with the same first byte. Adding
/// the digests would be cheaper, but anyone who can commit many objects could then forge any sum.
#[derive(Debug, Clone, Default)]
pub(super) struct SetDigest {
    all: OrdSet<Hash>,
    /// The digest of each non-empty group, by first byte.
    groups: BTreeMap<u8, Hash>,
}

impl SetDigest {
    /// Removes digests, then adds others.
    pub(super) fn change(
        &mut self,
        removed: impl IntoIterator<Item = Digest>,
        added: impl IntoIterator<Item = Digest>,
    ) {
        let mut touched = BTreeSet::new();
        for hash @ [first, ..] in removed.into_iter().map(|it| it.to_bytes()) {
            self.all.remove(&hash);
            touched.insert(first);
        }
        for hash @ [first, ..] in added.into_iter().map(|it| it.to_bytes()) {
            self.all.insert(hash);
            touched.insert(first);
        }
        for first in touched {
            let bound = |rest: u8| std::array::from_fn(|at| if at == 0 { first } else { rest });
            let (low, high): (Hash, Hash) = (bound(0), bound(u8::MAX));
            let mut group = self.all.range(low..=high).peekable();
            match group.peek() {
                Some(_) => self.groups.insert(first, hash_all(group).to_bytes()),
                None => self.groups.remove(&first),
            };
        }
    }

    pub(super) fn digest(&self) -> Digest {
        hash_all(self.groups.values())
    }
}

fn hash_all<'a>(hashes: impl Iterator<Item = &'a Hash>) -> Digest {
    let mut digester = Digester::default();
    hashes.for_each(|hash| digester.update(hash));
    digester.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_digest_depends_on_the_members_not_on_their_history() {
        let some = |range: std::ops::Range<u32>| range.map(|it| Digest::of(&it.to_le_bytes()));
        let (mut at_once, mut by_steps) = (SetDigest::default(), SetDigest::default());
        at_once.change([], some(900..1000));
        by_steps.change([], some(0..950));
        by_steps.change(some(0..901), some(900..999));
        assert_ne!(by_steps.digest(), at_once.digest());
        by_steps.change([], some(999..1000));
        assert_eq!(by_steps.digest(), at_once.digest());
    }
}
