//! A derived table that any code can read and only one module can update.

use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use imbl::OrdMap;
use serde::{Deserialize, Deserializer};

use super::{Records, StateBuilder};

/// A table that dereferences to `T` for reading. Updating it takes a value of `Owner`, a type whose
/// constructor is private to the module that maintains the table.
pub struct Owned<T, Owner> {
    table: T,
    owner: PhantomData<Owner>,
}

impl<T, Owner> Owned<T, Owner> {
    pub(super) fn new(table: T) -> Self {
        Self {
            table,
            owner: PhantomData,
        }
    }

    /// Gives the owner write access.
    pub(super) fn write(&mut self, _: Owner) -> &mut T {
        &mut self.table
    }
}

impl StateBuilder {
    /// Gives write access to an owned table of a snapshot that is being read.
    pub(crate) fn owned<T: 'static, Owner: 'static>(
        &mut self,
        select: impl FnOnce(&mut Records) -> &mut Owned<T, Owner>,
    ) -> &mut T {
        &mut select(&mut self.records).table
    }
}

impl<T, Owner> Deref for Owned<T, Owner> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.table
    }
}

impl<'a, K: Ord, V, Owner> IntoIterator for &'a Owned<OrdMap<K, V>, Owner> {
    type Item = (&'a K, &'a V);
    type IntoIter = <&'a OrdMap<K, V> as IntoIterator>::IntoIter;

    fn into_iter(self) -> Self::IntoIter {
        self.table.iter()
    }
}

// Deriving these would require them of `Owner`, and its `Default` would be a public constructor.

impl<T: Clone, Owner> Clone for Owned<T, Owner> {
    fn clone(&self) -> Self {
        Self::new(self.table.clone())
    }
}

impl<T: Default, Owner> Default for Owned<T, Owner> {
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: PartialEq, Owner> PartialEq for Owned<T, Owner> {
    fn eq(&self, other: &Self) -> bool {
        self.table == other.table
    }
}

impl<T: fmt::Debug, Owner> fmt::Debug for Owned<T, Owner> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.table.fmt(f)
    }
}

impl<'de, T: Deserialize<'de>, Owner> Deserialize<'de> for Owned<T, Owner> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::deserialize(from).map(Self::new)
    }
}
