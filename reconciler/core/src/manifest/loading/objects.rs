//! A persistent map of a commit's objects.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::object::ObjectKey;

use super::commit::LoadedObject;

/// Objects sorted by their unique keys.
///
/// Cloning is O(1) and shares structure, so comparing two commits costs O(changes).
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Objects(OrdMap<ObjectKey, Arc<LoadedObject>>);

impl Objects {
    /// The number of objects.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no objects.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates in key order.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<LoadedObject>> {
        self.0.values()
    }

    /// The object with the lowest key.
    pub fn first(&self) -> Option<&Arc<LoadedObject>> {
        self.iter().next()
    }

    /// Looks up an object by key.
    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<LoadedObject>> {
        self.0.get(key)
    }

    /// Inserts an object, replacing any with the same key.
    pub fn insert(&mut self, object: Arc<LoadedObject>) {
        self.0.insert(object.desired.key.clone(), object);
    }

    pub(crate) fn remove(&mut self, key: &ObjectKey) -> Option<Arc<LoadedObject>> {
        self.0.remove(key)
    }

    /// Keeps only the objects that match the predicate.
    pub fn retain(&mut self, keep: impl Fn(&LoadedObject) -> bool) {
        for object in self.clone().iter().filter(|it| !keep(it)) {
            self.remove(&object.desired.key);
        }
    }

    /// The keys of added, removed and changed objects.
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

/// The keys at which two maps differ, in order. Shared subtrees are skipped.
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
