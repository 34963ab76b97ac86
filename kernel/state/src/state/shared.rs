//! Shared: a part of the state that its clones have in common until one of them is written.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A part of the state. A clone counts one up, however many maps are in it; the first write after
/// that takes these over.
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
    fn what_is_written_after_a_clone_is_not_in_it() {
        let mut own = Shared::new(vec![1]);
        let before = own.clone();
        own.push(2);
        assert_eq!(
            (before.into_inner(), own.into_inner()),
            (vec![1], vec![1, 2])
        );
    }
}
