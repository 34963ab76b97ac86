//! The agent's retry policy.

use std::time::Duration;

use kelson_backoff::Backoff;

/// The delays between attempts to reach the kernel or the proxy.
pub(crate) fn retry_backoff() -> Backoff {
    Backoff::with_jitter(Duration::from_millis(100), Duration::from_secs(5))
}
