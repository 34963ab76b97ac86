//! Paces and logs the retries of calls to the kernel.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Doubling delays, each randomized to between half and all of its value so that clients do not
/// retry simultaneously.
#[derive(Debug)]
pub(super) struct Backoff {
    delays: kelson_backoff::Backoff,
    failures: u32,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self {
            delays: kelson_backoff::Backoff::with_jitter(INITIAL_DELAY, MAX_DELAY),
            failures: 0,
        }
    }

    /// Resets the delay after a success.
    pub(super) fn reset(&mut self) {
        *self = Self::new();
    }

    /// Waits after a failure. A failure that persists is logged as a warning, about once a minute.
    pub(super) async fn wait(&mut self, error: &str) {
        self.failures = self.failures.wrapping_add(1);
        if self.failures % 40 == 8 {
            tracing::warn!(
                error,
                attempts = self.failures,
                "cannot reach the kernel; retrying"
            );
        }
        tokio::time::sleep(self.delays.next_delay()).await;
    }
}

/// An unpredictable random number.
pub(super) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}
