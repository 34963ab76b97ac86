//! Decides how much of a burst an endpoint gets while further tasks may be starting.
//!
//! Pacing only saves requests for those tasks, so it ends once none is expected. A response does
//! not prolong it: that would enforce the target on a service that cannot grow.

use std::time::Duration;

use kelson_model::load::Pacing;
use tokio::time::Instant;

/// Pacing ends at this multiple of the patience, however many endpoints still appear.
const MAX_PATIENCES: u32 = 5;
/// The shortest time over which throughput is measured, so that one fast response among slow ones
/// does not release the whole burst.
const MIN_SPAN: Duration = Duration::from_millis(125);

/// The history of one burst.
#[derive(Debug, Default)]
pub(super) struct Pacer {
    /// Since when there is no endpoint.
    empty_since: Option<Instant>,
    ramp: Option<Ramp>,
}

/// The time since the first endpoint.
#[derive(Debug)]
struct Ramp {
    began: Instant,
    /// How long the first endpoint took. The next ones start together, and so take longer.
    startup: Duration,
    completed_before: u64,
    most_ready: usize,
    last_growth: Instant,
}

impl Pacer {
    /// Returns the limit of requests in flight per endpoint, or `None` if pacing has ended.
    /// `completed` is the service's running total of requests.
    pub(super) fn limit(
        &mut self,
        now: Instant,
        pacing: Pacing,
        patience: Duration,
        ready: usize,
        completed: u64,
    ) -> Option<u64> {
        if ready == 0 {
            self.empty_since.get_or_insert(now);
            self.ramp = None;
            return Some(0);
        }
        let ramp = self.ramp.get_or_insert_with(|| Ramp {
            began: now,
            startup: now - self.empty_since.take().unwrap_or(now),
            completed_before: completed,
            most_ready: ready,
            last_growth: now,
        });
        if ready > ramp.most_ready {
            (ramp.most_ready, ramp.last_growth) = (ready, now);
        }
        let elapsed = now - ramp.began;
        let expects_tasks = ready < pacing.max_tasks as usize
            && now - ramp.last_growth < patience + ramp.startup * 2
            && elapsed < patience * MAX_PATIENCES;
        // What an endpoint completes within a second is not worth saving for another task.
        let per_second = u128::from(completed.saturating_sub(ramp.completed_before)) * 1000
            / (elapsed.max(MIN_SPAN).as_millis() * ready as u128);
        let per_second = u64::try_from(per_second).unwrap_or(u64::MAX);
        expects_tasks.then_some(pacing.per_task.saturating_add(per_second))
    }
}
