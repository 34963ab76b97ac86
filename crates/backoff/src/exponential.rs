//! An endless, resettable sequence of doubling delays.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBackoff, ExponentialBuilder};

/// The delays between the attempts of one loop.
#[derive(Debug)]
pub struct Backoff {
    policy: ExponentialBuilder,
    delays: ExponentialBackoff,
    max: Duration,
}

impl Backoff {
    /// Doubles from `first` to `max`.
    pub fn new(first: Duration, max: Duration) -> Self {
        Self::from_policy(doubling(first, max), max)
    }

    /// Like [`Self::new`], with each delay shortened at random by up to half, so that clients do
    /// not retry simultaneously.
    pub fn with_jitter(first: Duration, max: Duration) -> Self {
        // The library's jitter adds up to 100%.
        Self::from_policy(doubling(first / 2, max / 2).with_jitter(), max)
    }

    /// Multiplies by `factor` instead of doubling.
    #[must_use]
    pub fn factor(self, factor: u8) -> Self {
        Self::from_policy(self.policy.with_factor(factor.into()), self.max)
    }

    fn from_policy(policy: ExponentialBuilder, max: Duration) -> Self {
        let delays = policy.build();
        Self {
            policy,
            delays,
            max,
        }
    }

    /// Returns the delay before the next attempt, in whole milliseconds.
    pub fn next_delay(&mut self) -> Duration {
        // The library multiplies floats, and a timer would round their error up.
        let delay = self.delays.next().unwrap_or(self.max);
        let millis = u64::try_from((delay.as_micros() + 500) / 1000);
        millis.map_or(self.max, Duration::from_millis)
    }

    /// Starts over with the first delay.
    pub fn reset(&mut self) {
        self.delays = self.policy.build();
    }
}

fn doubling(first: Duration, max: Duration) -> ExponentialBuilder {
    ExponentialBuilder::new()
        .with_min_delay(first)
        .with_max_delay(max)
        .without_max_times()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_to_the_limit_and_jitter_takes_at_most_half() {
        let [first, max] = [100, 500].map(Duration::from_millis);
        let (mut exact, mut random) = (Backoff::new(first, max), Backoff::with_jitter(first, max));
        for _ in 0..20 {
            for delay in [100, 200, 400, 500, 500].map(Duration::from_millis) {
                assert_eq!(exact.next_delay(), delay);
                assert!((delay / 2..=delay).contains(&random.next_delay()));
            }
            exact.reset();
            random.reset();
        }
    }
}
