//! The clocks of one member: cluster time, which goes on while it leads and stands still while it
//! does not, and the clock of its machine.
//!
//! *Guarantees:* cluster time never goes back in the log, and between two entries no more of it
//! passes than has really passed: fences count on that. *Caveats:* a new leader goes on from the
//! newest entry and for how long it has heard of a leader since. So cluster time stands still
//! during an election, and a member that was started meanwhile loses more.

#[cfg(test)]
use std::sync::Arc;
#[cfg(test)]
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kelson_model::time::{ClusterTime, WallTime};
use tokio::time::Instant;

/// How long a member that gave way for its clock does not do so again.
const REST: Duration = Duration::from_secs(600);

/// The clock on the wall of this machine, which may be wrong; clones are the same one.
#[derive(Debug, Clone, Default)]
pub struct WallClock {
    /// By how many milliseconds a test has set it forth.
    #[cfg(test)]
    forth: Arc<AtomicI64>,
}

impl WallClock {
    /// What it shows; never 0.
    pub fn now(&self) -> WallTime {
        #[cfg(test)]
        if crate::simulation::here::is_simulated() {
            // All machines agree.
            return WallTime(1);
        }
        let since = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        let shown = u64::try_from(since.as_millis()).unwrap_or(u64::MAX);
        #[cfg(test)]
        let shown = shown.saturating_add_signed(self.forth.load(Ordering::Relaxed));
        WallTime(shown.max(1))
    }

    /// Sets it forth by so much, or right again by 0.
    #[cfg(test)]
    pub(crate) fn set_forth(&self, millis: i64) {
        self.forth.store(millis, Ordering::Relaxed);
    }
}

/// What the clock of another machine has shown, at some moment between a question and its answer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Glance {
    wall: WallTime,
    asked: Instant,
    answered: Instant,
}

impl Glance {
    /// Notes the answer to what was `asked`, which has just come.
    pub(crate) fn new(wall: WallTime, asked: Instant) -> Self {
        Self {
            wall,
            asked,
            answered: Instant::now(),
        }
    }

    /// How long ago that was.
    pub(crate) fn age(&self) -> Duration {
        self.answered.elapsed()
    }

    /// By how many milliseconds that clock is ahead of one that shows `own` now; less than nothing:
    /// it is behind. What the answer may have been on its way is no difference.
    pub(crate) fn ahead_of(&self, own: WallTime) -> i64 {
        let since = |moment: Instant| {
            let elapsed = u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.wall.0.saturating_add(elapsed)
        };
        let (least, most) = (since(self.answered), since(self.asked));
        let millis = |span: u64| i64::try_from(span).unwrap_or(i64::MAX);
        millis(least.saturating_sub(own.0)) - millis(own.0.saturating_sub(most))
    }
}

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
