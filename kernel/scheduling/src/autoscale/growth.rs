//! Limits scale-up while tasks are missing, since load then piles up whatever the count is.

use kelson_model::autoscale::ScaleMetric;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

/// Growth continues for this long while tasks are missing, so that a step is measured in full. It
/// is also the interval at which a backlog is compared.
const GRACE: Millis = Millis(1000);
/// The limit of concurrency during that time, as a multiple of the ready tasks.
const MAX_STEP: u32 = 10;
/// A backlog is draining if it shrinks by more than this in one interval.
const DRAINING_PERCENT: u64 = 2;

/// The requests in flight at the last comparison.
#[derive(Debug, Clone, Copy)]
struct Backlog {
    at: ClusterTime,
    concurrency: u64,
    most_ready: u32,
    is_persistent: bool,
}

#[derive(Debug, Default)]
pub(super) struct GrowthLimit {
    /// The start of the current shortage of ready tasks, or of its absence.
    since: ClusterTime,
    is_short: bool,
    /// The count at that time. Reaching it starts a new shortage, so a ramp is not limited.
    awaited: u32,
    backlog: Option<Backlog>,
}

impl GrowthLimit {
    pub(super) fn observe(&mut self, now: ClusterTime, count: u32, ready: u32, concurrency: u64) {
        if self.is_short != (ready < count) || self.is_short && ready >= self.awaited {
            (self.is_short, self.since, self.awaited) = (ready < count, now, count);
        }
        let has_lasted = now.since(self.since) >= GRACE;
        let new = Backlog {
            at: now,
            concurrency,
            most_ready: ready,
            is_persistent: false,
        };
        self.backlog = match self.backlog {
            None => (self.is_short && has_lasted).then_some(new),
            // New tasks get an interval to show their effect.
            Some(old) if ready > old.most_ready => Some(new),
            Some(old) if now.since(old.at) < GRACE => Some(old),
            Some(old) => {
                let drained = old.concurrency.saturating_sub(concurrency);
                let is_persistent = drained <= old.concurrency / 100 * DRAINING_PERCENT;
                let is_over = is_persistent && !self.is_short && has_lasted;
                (!is_over).then_some(Backlog {
                    most_ready: old.most_ready,
                    is_persistent,
                    ..new
                })
            }
        };
    }

    /// The highest count that a metric may call for.
    pub(super) fn limit(
        &self,
        now: ClusterTime,
        metric: ScaleMetric,
        count: u32,
        ready: u32,
    ) -> u32 {
        // A few failing tasks must not block scaling.
        let double = ready.saturating_mul(2);
        let limit = match (metric == ScaleMetric::Concurrency, self.backlog) {
            (true, Some(backlog)) if backlog.is_persistent => double,
            (true, Some(_)) => 0,
            (true, None) if ready < count.max(1) => ready.saturating_mul(MAX_STEP),
            _ if self.is_short && now.since(self.since) >= GRACE => double,
            _ => u32::MAX,
        };
        limit.max(count).max(1)
    }
}
