//! Cluster time on one member: it advances only while the member is the leader.
//!
//! *Guarantees:* cluster time is monotonic in the log and never advances faster than real time
//! between two entries. Fencing relies on this. *Caveats:* a new leader resumes from the latest
//! entry's time plus the time for which it had contact with a leader afterwards. Cluster time
//! therefore pauses during an election, and a member that restarted in between loses more.

use std::time::Duration;

use kelson_model::time::ClusterTime;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Minimum time between two step-downs for clock skew.
const STEP_DOWN_COOLDOWN: Duration = Duration::from_secs(600);

/// This member's source of cluster time.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// When the clock resumed, and from which cluster time.
    anchor: Option<(Instant, ClusterTime)>,
    /// When this member last stepped down because of clock skew.
    last_step_down: Option<Instant>,
}

impl ClusterClock {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Returns the current time. `committed` is the time of the latest entry.
    pub(crate) fn now(&self, committed: ClusterTime) -> ClusterTime {
        let mut inner = self.lock();
        let Some((since, base)) = inner.anchor else {
            return committed;
        };
        let elapsed = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let own = ClusterTime(base.0.saturating_add(elapsed));
        if own < committed {
            inner.anchor = Some((Instant::now(), committed));
        }
        own.max(committed)
    }

    /// Resumes the clock when this member becomes the leader.
    pub(crate) fn resume(&self, from: ClusterTime) {
        self.lock().anchor = Some((Instant::now(), from));
    }

    /// Pauses the clock when this member loses leadership.
    pub(crate) fn pause(&self) {
        self.lock().anchor = None;
    }

    /// Returns whether the cooldown allows a step-down for clock skew, and restarts it if so.
    pub(crate) fn try_step_down(&self) -> bool {
        let mut inner = self.lock();
        let in_cooldown = inner
            .last_step_down
            .is_some_and(|at| at.elapsed() < STEP_DOWN_COOLDOWN);
        if !in_cooldown {
            inner.last_step_down = Some(Instant::now());
        }
        !in_cooldown
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn step_downs_for_clock_skew_are_rate_limited() {
        let clock = ClusterClock::default();
        assert_eq!(
            [clock.try_step_down(), clock.try_step_down()],
            [true, false]
        );
        advance(STEP_DOWN_COOLDOWN).await;
        assert_eq!(
            [clock.try_step_down(), clock.try_step_down()],
            [true, false]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn time_advances_on_the_leader_and_tracks_the_log_otherwise() {
        let clock = ClusterClock::default();
        let later = async |millis, committed| {
            advance(Duration::from_millis(millis)).await;
            clock.now(ClusterTime(committed)).0
        };
        assert_eq!(later(1000, 7).await, 7);
        clock.resume(ClusterTime(7));
        assert_eq!(later(60_000, 7).await, 60_007);
        clock.pause();
        // The next leader did not see that minute, so its timers must not expire immediately.
        assert_eq!(later(1000, 500).await, 500);
        clock.resume(ClusterTime(500));
        assert_eq!(later(5, 500).await, 505);
        // An entry that was in flight.
        assert_eq!([later(0, 9000).await, later(5, 9000).await], [9000, 9005]);
    }
}
