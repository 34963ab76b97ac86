//! Lulls: for how long no leader was heard of, and for how long one has led without an entry.
//!
//! *Guarantees*: both are counted on this machine's steady clock, and the second is never more than
//! has passed since the newest entry was made.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Between two signs of a leader that are further apart, nobody has led.
const LONGEST_GAP: Duration = Duration::from_secs(1);

/// The lulls of one member.
#[derive(Debug)]
pub(crate) struct Lull(Mutex<Inner>);

#[derive(Debug)]
struct Inner {
    /// The last sign of a leader.
    heard: Instant,
    /// Up to when `unwritten` is counted.
    counted: Instant,
    unwritten: Duration,
}

impl Lull {
    /// Begins to count.
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(Inner {
            heard: now,
            counted: now,
            unwritten: Duration::ZERO,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that somebody leads: another member, or this one.
    pub(crate) fn note_leader(&self) {
        let mut inner = self.lock();
        let now = Instant::now();
        let gap = now.saturating_duration_since(inner.counted);
        if gap <= LONGEST_GAP {
            inner.unwritten += gap;
        }
        (inner.heard, inner.counted) = (now, now);
    }

    /// Notes that the machine has been given entries, or a snapshot.
    pub(crate) fn note_entry(&self) {
        let mut inner = self.lock();
        (inner.counted, inner.unwritten) = (Instant::now(), Duration::ZERO);
    }

    /// For how long there was no sign of a leader.
    pub(crate) fn unheard(&self) -> Duration {
        self.lock().heard.elapsed()
    }

    /// For how long somebody has led since the machine's last entry.
    pub(crate) fn unwritten(&self) -> Duration {
        self.lock().unwritten
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_time_under_a_leader_counts_and_only_since_the_last_entry() {
        let lull = Lull::new();
        let beat = async |millis| {
            advance(Duration::from_millis(millis)).await;
            lull.note_leader();
            lull.unwritten().as_millis()
        };
        assert_eq!([beat(50).await, beat(50).await], [50, 100]);
        assert_eq!([beat(60_000).await, beat(50).await], [100, 150]);
        advance(Duration::from_millis(30)).await;
        lull.note_entry();
        assert_eq!(lull.unheard(), Duration::from_millis(30));
        assert_eq!(beat(20).await, 20);
    }
}
