//! The wall clock of this host, and its offset from the clocks of peers.

#[cfg(feature = "testing")]
use std::sync::Arc;
#[cfg(feature = "testing")]
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kelson_model::time::WallTime;
use tokio::time::Instant;

/// A shared handle to this node's wall clock, which may be wrong.
#[derive(Debug, Clone, Default)]
pub struct WallClock {
    /// An offset that tests can set.
    #[cfg(feature = "testing")]
    offset_ms: Arc<AtomicI64>,
}

impl WallClock {
    /// The current time, which is never 0.
    pub fn now(&self) -> WallTime {
        #[cfg(feature = "testing")]
        if crate::simulation::context::is_simulated() {
            // All simulated nodes agree.
            return WallTime(1);
        }
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let now_ms = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        #[cfg(feature = "testing")]
        let now_ms = now_ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed));
        WallTime(now_ms.max(1))
    }

    /// Sets the clock's offset. 0 resets it.
    #[cfg(feature = "testing")]
    pub fn set_offset(&self, millis: i64) {
        self.offset_ms.store(millis, Ordering::Relaxed);
    }
}

/// A peer's clock, read at some time between a request and its response.
#[derive(Debug, Clone, Copy)]
pub struct ClockSample {
    wall: WallTime,
    sent_at: Instant,
    received_at: Instant,
}

impl ClockSample {
    /// Records a response that has just arrived.
    pub fn new(wall: WallTime, sent_at: Instant) -> Self {
        Self {
            wall,
            sent_at,
            received_at: Instant::now(),
        }
    }

    /// The time since the response.
    pub fn age(&self) -> Duration {
        self.received_at.elapsed()
    }

    /// The peer's offset from `own` in milliseconds; negative means behind. A difference that the
    /// round trip can explain is ignored.
    pub fn ahead_of(&self, own: WallTime) -> i64 {
        let since = |moment: Instant| {
            let elapsed = u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.wall.0.saturating_add(elapsed)
        };
        let (min, max) = (since(self.received_at), since(self.sent_at));
        let millis = |span: u64| i64::try_from(span).unwrap_or(i64::MAX);
        millis(min.saturating_sub(own.0)) - millis(own.0.saturating_sub(max))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_offset_excludes_round_trip_uncertainty() {
        let sent_at = Instant::now();
        advance(Duration::from_millis(400)).await;
        let sample = ClockSample::new(WallTime(10_000), sent_at);
        advance(Duration::from_millis(1000)).await;
        let ahead = |own: u64| sample.ahead_of(WallTime(own));
        assert_eq!([ahead(11_000), ahead(11_400)], [0, 0]);
        assert_eq!([ahead(10_900), ahead(11_500)], [100, -100]);
        // After the local clock is stepped, the peer is no longer ahead.
        assert_eq!(ahead(u64::MAX), -i64::MAX);
        assert_eq!(sample.age(), Duration::from_millis(1000));
    }
}
