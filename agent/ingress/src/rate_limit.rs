//! Limits on the rate and the concurrency of each client address.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use kelson_model::route_access::RateLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::rejection::Rejection;

const FIRST_SWEEP: usize = 1024;
/// Beyond this many active clients, the buckets are reset, so memory stays bounded.
const MAX_CLIENTS: usize = 100_000;

/// Unknown clients share one key.
type Key = Option<IpAddr>;

/// An IPv6 client usually has a whole /64.
fn key_of(source: Option<IpAddr>) -> Key {
    source.map(|it| match it {
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (u128::MAX << 64)).into(),
        IpAddr::V4(_) => it,
    })
}

/// A token bucket for each client.
pub(crate) struct RateLimiter {
    start: Instant,
    /// The time in which a bucket gains one token.
    interval: Duration,
    /// The time in which an empty bucket fills.
    capacity: Duration,
    buckets: Mutex<Buckets>,
}

#[derive(Default)]
struct Buckets {
    /// When each is full again, counted from the start.
    full_at: HashMap<Key, Duration>,
    sweep_at: usize,
}

impl RateLimiter {
    pub(crate) fn new(limit: &RateLimit) -> Self {
        let interval =
            Duration::from_millis(limit.per.map_or(1000, |it| it.0)) / limit.requests.max(1);
        let capacity = interval.saturating_mul(limit.burst.unwrap_or(limit.requests));
        Self {
            start: Instant::now(),
            interval,
            capacity,
            buckets: Mutex::default(),
        }
    }

    pub(crate) fn take(&self, source: Option<IpAddr>) -> Result<(), Rejection> {
        let mut buckets = self.buckets.lock();
        let now = self.start.elapsed();
        if buckets.full_at.len() >= buckets.sweep_at {
            buckets.full_at.retain(|_, it| *it > now);
            if buckets.full_at.len() > MAX_CLIENTS {
                buckets.full_at.clear();
            }
            buckets.sweep_at = FIRST_SWEEP.max(2 * buckets.full_at.len());
        }
        let full_at = buckets.full_at.entry(key_of(source)).or_default();
        let next = now.max(*full_at).saturating_add(self.interval);
        let wait = next.saturating_sub(now).saturating_sub(self.capacity);
        if !wait.is_zero() {
            return Err(Rejection::TooManyRequests(wait.as_secs().saturating_add(1)));
        }
        *full_at = next;
        Ok(())
    }
}

pub(crate) struct ConcurrencyLimiter {
    limit: u32,
    open: Mutex<HashMap<Key, u32>>,
}

/// Counts against a client's limit until it is dropped.
pub(crate) struct Slot(Arc<ConcurrencyLimiter>, Key);

impl ConcurrencyLimiter {
    pub(crate) fn new(limit: u32) -> Self {
        Self {
            limit,
            open: Mutex::default(),
        }
    }

    pub(crate) fn take(self: &Arc<Self>, source: Option<IpAddr>) -> Result<Slot, Rejection> {
        let (key, mut open) = (key_of(source), self.open.lock());
        let count = open.entry(key).or_default();
        if *count >= self.limit {
            return Err(Rejection::TooManyRequests(1));
        }
        *count += 1;
        Ok(Slot(Arc::clone(self), key))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut open = self.0.open.lock();
        if let Some(count @ 2..) = open.remove(&self.1) {
            open.insert(self.1, count - 1);
        }
    }
}
