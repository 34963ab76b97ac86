//! Exponential backoff with jitter for retries.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

const INITIAL_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Doubling delays, each randomized to between half and all of its value so that clients do not
/// retry simultaneously.
#[derive(Debug)]
pub(super) struct Backoff {
    next: Duration,
    failures: u32,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self {
            next: INITIAL_DELAY,
            failures: 0,
        }
    }

    /// Resets the delay after a success.
    pub(super) fn reset(&mut self) {
        *self = Self::new();
    }

    /// Returns the wait before the next attempt.
    pub(super) fn next_wait(&mut self) -> Duration {
        let whole = self.next;
        self.next = whole.saturating_mul(2).min(MAX_DELAY);
        let half = whole / 2;
        half + half.mul_f64(jitter())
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
        tokio::time::sleep(self.next_wait()).await;
    }
}

/// An unpredictable random number.
pub(super) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// A random number from 0 to 1.
fn jitter() -> f64 {
    let bits = u32::try_from(random() >> 32).unwrap_or(0);
    f64::from(bits) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_a_limit_and_reset_after_success() {
        let mut backoff = Backoff::new();
        let waits: Vec<Duration> = (0..12).map(|_| backoff.next_wait()).collect();
        assert!(waits.iter().all(|wait| *wait <= MAX_DELAY));
        assert!(waits.last() >= Some(&(MAX_DELAY / 2)));
        backoff.reset();
        assert!(backoff.next_wait() <= INITIAL_DELAY);
    }
}
