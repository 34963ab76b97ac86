//! A copy-on-write pointer for the parts of the state.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A copy-on-write part of the state. Cloning increments one reference count, however many maps it
/// has. The first write afterwards clones them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Shared<T>(Arc<T>);

impl<T: Clone> Shared<T> {
    pub(super) fn new(part: T) -> Self {
        Self(Arc::new(part))
    }

    pub(super) fn into_inner(self) -> T {
        Arc::unwrap_or_clone(self.0)
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for Shared<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_does_not_see_later_writes() {
        let mut own = Shared::new(vec![1]);
        let before = own.clone();
        own.push(2);
        assert_eq!(
            (before.into_inner(), own.into_inner()),
            (vec![1], vec![1, 2])
        );
    }
}
