//! Cluster time on one member: it advances only while the member is the leader.
//!
//! *Guarantees:* cluster time never goes back in the log, and between two entries no more of it
//! passes than has really passed: fences count on that. *Caveats:* a new leader goes on from the
//! newest entry and for how long it has heard of a leader since. So cluster time stands still
//! during an election, and a member that was started meanwhile loses more.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kelson_model::time::ClusterTime;
use tokio::time::Instant;

/// How long a member that gave way for its clock does not do so again.
const REST: Duration = Duration::from_secs(600);

/// Cluster time as this member tells it.
#[derive(Debug, Default)]
pub(crate) struct Clock {
    inner: Mutex<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    /// Since when it goes on, and from which time.
    anchor: Option<(Instant, ClusterTime)>,
    /// When this member last gave way to another one, since its machine's clock is wrong.
    gave_way: Option<Instant>,
}

impl Clock {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the time; `committed` is that of the newest entry.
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

    /// Goes on from here: this member leads.
    pub(crate) fn go_on(&self, from: ClusterTime) {
        self.lock().anchor = Some((Instant::now(), from));
    }

    /// Stands still: it leads no more.
    pub(crate) fn stand_still(&self) {
        self.lock().anchor = None;
    }

    /// Says whether this member, which leads, may give way for its machine's clock, and counts
    /// that it does: once in a while only.
    pub(crate) fn gives_way(&self) -> bool {
        let mut inner = self.lock();
        let is_soon = inner.gave_way.is_some_and(|at| at.elapsed() < REST);
        if !is_soon {
            inner.gave_way = Some(Instant::now());
        }
        !is_soon
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_member_gives_way_for_its_clock_once_in_a_while() {
        let clock = Clock::default();
        assert_eq!([clock.gives_way(), clock.gives_way()], [true, false]);
        advance(REST).await;
        assert_eq!([clock.gives_way(), clock.gives_way()], [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn it_goes_on_while_the_member_leads_and_is_that_of_the_log_otherwise() {
        let clock = Clock::default();
        let later = async |millis, committed| {
            advance(Duration::from_millis(millis)).await;
            clock.now(ClusterTime(committed)).0
        };
        assert_eq!(later(1000, 7).await, 7);
        clock.go_on(ClusterTime(7));
        assert_eq!(later(60_000, 7).await, 60_007);
        clock.stand_still();
        // The next leader knew nothing of that minute: what it has begun must not be over at once.
        assert_eq!(later(1000, 500).await, 500);
        clock.go_on(ClusterTime(500));
        assert_eq!(later(5, 500).await, 505);
        // An entry that was under way.
        assert_eq!([later(0, 9000).await, later(5, 9000).await], [9000, 9005]);
    }
}
