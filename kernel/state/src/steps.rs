//! A per-thread count of visited tasks and agents, so that tests can assert complexity without a
//! clock. It is always compiled because those tests are in `kelson-scheduling`. Only tests read it.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

/// Counts one visit.
#[inline]
pub fn count() {
    STEPS.set(STEPS.get().wrapping_add(1));
}

/// Returns the count and resets it.
pub fn take() -> u64 {
    STEPS.take()
}
