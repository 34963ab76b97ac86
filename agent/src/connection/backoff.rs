//! Exponential backoff for attempts to reach the kernel.

use std::time::Duration;

const INITIAL_DELAY_MS: u64 = 100;
const MAX_DELAY_MS: u64 = 5000;

/// Doubles from 100 ms to 5 s. Half of each delay is random, so that agents do not retry
/// simultaneously.
#[derive(Debug, Default)]
pub(crate) struct Backoff {
    attempts: u32,
}

impl Backoff {
    /// Restarts from the shortest delay after a success.
    pub(crate) fn reset(&mut self) {
        self.attempts = 0;
    }

    /// The delay before the next attempt.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.next_delay_with(random())
    }

    /// The same, with a given random number.
    fn next_delay_with(&mut self, random: u64) -> Duration {
        let ceiling = INITIAL_DELAY_MS
            .saturating_mul(1 << self.attempts.min(6))
            .min(MAX_DELAY_MS);
        self.attempts = self.attempts.saturating_add(1);
        let half = ceiling / 2;
        Duration::from_millis(half + random % (half + 1))
    }
}

fn random() -> u64 {
    let mut bytes = [0u8; 8];
    let _ = rustix::rand::getrandom(&mut bytes, rustix::rand::GetRandomFlags::empty());
    u64::from_ne_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_five_seconds_and_reset() {
        let mut backoff = Backoff::default();
        assert_eq!(backoff.next_delay_with(50), Duration::from_millis(100));
        assert_eq!(backoff.next_delay_with(0), Duration::from_millis(100));
        for _ in 0..20 {
            assert!(backoff.next_delay_with(u64::MAX) <= Duration::from_millis(MAX_DELAY_MS));
        }
        assert!(backoff.next_delay_with(0) >= Duration::from_millis(MAX_DELAY_MS / 2));
        backoff.reset();
        assert!(backoff.next_delay_with(7) <= Duration::from_millis(100));
    }
}
