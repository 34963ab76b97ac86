//! The objects of a commit, by their keys.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::object::ObjectKey;

use super::commit::LoadedObject;

/// Objects in the order of their keys; no two have the same.
///
/// A clone costs nothing, and shares with the original what neither changes afterwards. So those of
/// two commits can be told apart at the cost of their difference.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Objects(OrdMap<ObjectKey, Arc<LoadedObject>>);

impl Objects {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LoadedObject>> {
        self.0.values()
    }

    /// The one with the lowest key.
    pub fn first(&self) -> Option<&Arc<LoadedObject>> {
        self.iter().next()
    }

    /// The one of this key.
    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<LoadedObject>> {
        self.0.get(key)
    }

    /// Adds one, in place of the one that has its key.
    pub fn insert(&mut self, object: Arc<LoadedObject>) {
        self.0.insert(object.desired.key.clone(), object);
    }

    pub(crate) fn remove(&mut self, key: &ObjectKey) -> Option<Arc<LoadedObject>> {
        self.0.remove(key)
    }

    /// Leaves only some.
    pub fn retain(&mut self, stays: impl Fn(&LoadedObject) -> bool) {
        for object in self.clone().iter().filter(|it| !stays(it)) {
            self.remove(&object.desired.key);
        }
    }

    /// The keys of those that have come, gone or changed.
    pub(crate) fn changed_since<'a>(&'a self, before: &'a Self) -> Vec<&'a ObjectKey> {
        changed_keys(&before.0, &self.0)
    }
}

impl FromIterator<Arc<LoadedObject>> for Objects {
    fn from_iter<I: IntoIterator<Item = Arc<LoadedObject>>>(all: I) -> Self {
        let mut objects = Self::default();
        all.into_iter().for_each(|object| objects.insert(object));
        objects
    }
}

/// The keys at which two maps differ, in order. What they share is not looked at.
pub(crate) fn changed_keys<'a, V: PartialEq>(
    before: &'a OrdMap<ObjectKey, V>,
    after: &'a OrdMap<ObjectKey, V>,
) -> Vec<&'a ObjectKey> {
    let keys = before.diff(after).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => key,
        DiffItem::Update { new: (key, _), .. } => key,
    });
    keys.collect()
}
