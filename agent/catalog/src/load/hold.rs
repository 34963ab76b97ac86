//! The limits on requests that wait for an endpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::meter::ServiceMeter;

/// One service can use this fraction of a node's limits, so that it cannot lock out the others.
const SERVICE_SHARE: u64 = 4;

/// What one node holds at most. One service can use a quarter of the requests and of the bytes.
#[derive(Debug, Clone, Copy)]
pub struct HoldLimits {
    /// Requests and connections.
    pub requests: u64,
    /// Their buffered bytes.
    pub bytes: u64,
    /// How long each waits for an endpoint.
    pub time: Duration,
    /// How long each waits for a ready endpoint to accept connections. A task without a readiness
    /// check is ready before it listens.
    pub refusal: Duration,
    /// How long pacing waits for another endpoint, beyond twice the time that the first one took.
    pub patience: Duration,
}

impl Default for HoldLimits {
    fn default() -> Self {
        Self {
            requests: 8192,
            bytes: 128 << 20,
            time: Duration::from_secs(30),
            refusal: Duration::from_secs(5),
            patience: Duration::from_secs(2),
        }
    }
}

impl HoldLimits {
    /// Returns the pause before the next connection to an endpoint that has refused since then, or
    /// `None` if the time is up.
    pub fn retry_delay(&self, since: Instant) -> Option<Duration> {
        let elapsed = since.elapsed();
        (elapsed < self.refusal).then(|| Duration::from_millis(2) + elapsed / 8)
    }
}

/// The sums over all services.
#[derive(Debug, Default)]
pub(super) struct HoldTotals {
    pub(super) requests: AtomicU64,
    bytes: AtomicU64,
    pub(super) begun: AtomicU64,
    pub(super) overflows: AtomicU64,
    pub(super) timeouts: AtomicU64,
}

/// Counts requests as held until it is dropped, which makes the autoscaler start a task.
#[derive(Debug)]
pub struct Held {
    meter: Arc<ServiceMeter>,
    pub(super) totals: Arc<HoldTotals>,
    pub(super) limits: HoldLimits,
    pub(super) deadline: Instant,
    count: u64,
    bytes: u64,
}

impl ServiceMeter {
    /// Holds a request, unless that exceeds a limit.
    pub fn hold(self: &Arc<Self>, limits: HoldLimits) -> Option<Held> {
        let (held, fits) = self.add_held(1, limits)?;
        let counter = if fits {
            &held.totals.begun
        } else {
            &held.totals.overflows
        };
        counter.fetch_add(1, Relaxed);
        fits.then_some(held)
    }

    /// Also returns whether they are within the limits.
    pub(super) fn add_held(
        self: &Arc<Self>,
        count: u64,
        limits: HoldLimits,
    ) -> Option<(Held, bool)> {
        let (node, mut counts) = (self.node.upgrade()?, self.edit());
        let is_first = counts.held == 0;
        counts.held += count;
        let total = node.holds.requests.fetch_add(count, Relaxed) + count;
        // However full the node is, each service can be woken.
        let fits =
            is_first || total <= limits.requests && counts.held <= limits.requests / SERVICE_SHARE;
        if is_first {
            node.hurry();
        }
        let held = Held {
            meter: Arc::clone(self),
            totals: Arc::clone(&node.holds),
            limits,
            deadline: Instant::now() + limits.time,
            count,
            bytes: 0,
        };
        Some((held, fits))
    }
}

impl Held {
    /// Records how much of the request is buffered. Returns `false` if its growth exceeds a limit.
    pub fn grow_to(&mut self, bytes: u64) -> bool {
        let (more, mut counts) = (bytes.saturating_sub(self.bytes), self.meter.edit());
        self.bytes += more;
        counts.held_bytes += more;
        let total = self.totals.bytes.fetch_add(more, Relaxed) + more;
        let fits = more == 0
            || (total <= self.limits.bytes || counts.held == 1)
                && counts.held_bytes <= self.limits.bytes / SERVICE_SHARE;
        self.totals.overflows.fetch_add((!fits).into(), Relaxed);
        fits
    }

    /// Waits for an event, or returns `None` once the request has been held for too long.
    pub async fn wait<T>(&self, event: impl Future<Output = T>) -> Option<T> {
        let outcome = timeout_at(self.deadline, event).await.ok();
        self.totals
            .timeouts
            .fetch_add(outcome.is_none().into(), Relaxed);
        outcome
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let mut counts = self.meter.edit();
        counts.held -= self.count;
        counts.held_bytes -= self.bytes;
        self.totals.requests.fetch_sub(self.count, Relaxed);
        self.totals.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
