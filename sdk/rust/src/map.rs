//! An ordered map on a [`Table`].
//!
//! A `BTreeMap` generates several times the code for each value type, which slows every author's
//! build. It is the better choice if keys are inserted and removed in random order.

use crate::table::{Keyed, Table};

impl<K: Ord + Copy, V> Keyed for (K, V) {
    type Key = K;

    #[inline]
    fn key(&self) -> K {
        self.0
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Map<K, V>(Table<(K, V)>);

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self(Table::default())
    }
}

impl<K: Ord + Copy, V> Map<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.iter().next().is_none()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.0.iter()
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        self.0.get(key).map(|(_, value)| value)
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.0.get_mut(key).map(|(_, value)| value)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.0.put((key, value));
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        self.0.remove(key).map(|(_, value)| value)
    }
}
