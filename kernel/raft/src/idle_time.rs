//! Measures the time since the last leader contact, and the time under a leader since the last
//! entry.
//!
//! *Guarantees*: both use the monotonic clock. The second never exceeds the real time since the
//! latest entry was created.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// A longer gap between leader contacts counts as leaderless.
const MAX_GAP: Duration = Duration::from_secs(1);

/// One member's idle timers.
#[derive(Debug)]
pub(crate) struct IdleTime(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    /// The last contact with a leader.
    last_contact: Instant,
    /// Up to when `led_since_entry` is counted.
    counted: Instant,
    led_since_entry: Duration,
}

impl IdleTime {
    /// Begins to count.
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(Inner {
            last_contact: now,
            counted: now,
            led_since_entry: Duration::ZERO,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Records contact with a leader, which may be this member.
    pub(crate) fn note_leader(&self) {
        let mut inner = self.lock();
        let now = Instant::now();
        let gap = now.saturating_duration_since(inner.counted);
        if gap <= MAX_GAP {
            inner.led_since_entry += gap;
        }
        (inner.last_contact, inner.counted) = (now, now);
    }

    /// Records that an entry or a snapshot was applied.
    pub(crate) fn note_entry(&self) {
        let mut inner = self.lock();
        (inner.counted, inner.led_since_entry) = (Instant::now(), Duration::ZERO);
    }

    /// The time since the last leader contact.
    pub(crate) fn since_leader_contact(&self) -> Duration {
        self.lock().last_contact.elapsed()
    }

    /// The time under a leader since the last applied entry.
    pub(crate) fn led_since_entry(&self) -> Duration {
        self.lock().led_since_entry
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_time_under_a_leader_counts_and_only_since_the_last_entry() {
        let idle = IdleTime::new();
        let beat = async |millis| {
            advance(Duration::from_millis(millis)).await;
            idle.note_leader();
            idle.led_since_entry().as_millis()
        };
        assert_eq!([beat(50).await, beat(50).await], [50, 100]);
        assert_eq!([beat(60_000).await, beat(50).await], [100, 150]);
        advance(Duration::from_millis(30)).await;
        idle.note_entry();
        assert_eq!(idle.since_leader_contact(), Duration::from_millis(30));
        assert_eq!(beat(20).await, 20);
    }
}
