//! The wall clock of this host, and its offset from the clocks of peers.

#[cfg(feature = "testing")]
use std::sync::Arc;
#[cfg(feature = "testing")]
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kelson_model::time::WallTime;
use tokio::time::Instant;

/// The clock on the wall of this machine, which may be wrong; clones are the same one.
#[derive(Debug, Clone, Default)]
pub struct WallClock {
    /// By how many milliseconds a test has set it forth.
    #[cfg(feature = "testing")]
    forth: Arc<AtomicI64>,
}

impl WallClock {
    /// What it shows; never 0.
    pub fn now(&self) -> WallTime {
        #[cfg(feature = "testing")]
        if crate::simulation::context::is_simulated() {
            // All machines agree.
            return WallTime(1);
        }
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let shown = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        #[cfg(feature = "testing")]
        let shown = shown.saturating_add_signed(self.forth.load(Ordering::Relaxed));
        WallTime(shown.max(1))
    }

    /// Sets it forth by so much, or right again by 0.
    #[cfg(feature = "testing")]
    pub fn set_forth(&self, millis: i64) {
        self.forth.store(millis, Ordering::Relaxed);
    }
}

/// What the clock of another machine has shown, at some moment between a question and its answer.
#[derive(Debug, Clone, Copy)]
pub struct Glance {
    wall: WallTime,
    asked: Instant,
    answered: Instant,
}

impl Glance {
    /// Notes the answer to what was `asked`, which has just come.
    pub fn new(wall: WallTime, asked: Instant) -> Self {
        Self {
            wall,
            asked,
            answered: Instant::now(),
        }
    }

    /// How long ago that was.
    pub fn age(&self) -> Duration {
        self.answered.elapsed()
    }

    /// By how many milliseconds that clock is ahead of one that shows `own` now; less than nothing:
    /// it is behind. What the answer may have been on its way is no difference.
    pub fn ahead_of(&self, own: WallTime) -> i64 {
        let since = |moment: Instant| {
            let elapsed = u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.wall.0.saturating_add(elapsed)
        };
        let (least, most) = (since(self.answered), since(self.asked));
        let millis = |span: u64| i64::try_from(span).unwrap_or(i64::MAX);
        millis(least.saturating_sub(own.0)) - millis(own.0.saturating_sub(most))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn clocks_differ_by_what_the_way_of_the_answer_does_not_explain() {
        let asked = Instant::now();
        advance(Duration::from_millis(400)).await;
        let glance = Glance::new(WallTime(10_000), asked);
        advance(Duration::from_millis(1000)).await;
        let ahead = |own: u64| glance.ahead_of(WallTime(own));
        assert_eq!([ahead(11_000), ahead(11_400)], [0, 0]);
        assert_eq!([ahead(10_900), ahead(11_500)], [100, -100]);
        // The clock here was set since: the other one is not ahead of it any more.
        assert_eq!(ahead(u64::MAX), -i64::MAX);
        assert_eq!(glance.age(), Duration::from_millis(1000));
    }
}
