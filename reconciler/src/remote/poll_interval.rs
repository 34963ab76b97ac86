//! Computes the polling delay of a repository, with backoff and jitter.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::time::Duration;

use kelson_model::declared::Git;
use kelson_model::quantity::Millis;

/// The limit to which failures extend a shorter interval.
const MAX_BACKOFF_MILLIS: u64 = 300_000;

/// The time until the next fetch, given the number of consecutive failures.
///
/// The first failure changes nothing, and each further one doubles the interval, up to five
/// minutes. A failing forge is therefore never polled more often than a healthy one. Jitter
/// subtracts up to 10%, which spreads out sources that started together.
pub fn next_fetch_delay(interval: Option<Millis>, failures: u32) -> Duration {
    let Millis(interval) = interval.unwrap_or(Git::DEFAULT_INTERVAL);
    let factor = 2_u64.saturating_pow(failures.saturating_sub(1));
    let delay = interval
        .saturating_mul(factor)
        .min(MAX_BACKOFF_MILLIS.max(interval));
    let jitter = RandomState::new().build_hasher().finish();
    Duration::from_millis(delay - jitter % (delay / 10 + 1))
}
