//! Rate-limits turns that have no external cause.
//!
//! A scheduler that reacts to its own output, such as a status with a timestamp or demand keyed by
//! turn, would flood the log. Such turns draw on a token bucket that refills with cluster time.
//! Consecutive full turns, each a large entry, back off exponentially regardless of their cause.

use kelson_model::id::Digest;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

use super::memory::backoff_after;

/// The number of turns allowed in a burst.
const BURST: u64 = 200;
/// The refill rate, in turns per second.
const PER_SECOND: u64 = 20;
/// One turn, in the budget's units: thousandths.
const TURN: u64 = 1000;

/// The token bucket of one seat.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TurnRateLimiter {
    /// Thousandths of turns that are spent as of `at`.
    spent: u64,
    at: ClusterTime,
}

impl TurnRateLimiter {
    fn spent_at(&self, now: ClusterTime) -> u64 {
        // A thousandth of a turn per millisecond is one turn per second.
        let gained = now.since(self.at).0.saturating_mul(PER_SECOND);
        self.spent.saturating_sub(gained)
    }

    /// When the budget allows the next turn; `now` if it already does.
    pub(super) fn next(&self, now: ClusterTime) -> ClusterTime {
        let over = (self.spent_at(now) + TURN).saturating_sub(BURST * TURN);
        now.after(Millis(over.div_ceil(PER_SECOND)))
    }

    /// Consumes one turn.
    pub(super) fn consume(&mut self, now: ClusterTime) {
        *self = Self {
            spent: self.spent_at(now) + TURN,
            at: now.max(self.at),
        };
    }
}

/// The number of consecutive full turns allowed without backoff.
const FULL_TURN_BURST: u32 = 8;

/// The consecutive full turns of one seat.
#[derive(Debug, Clone)]
pub(super) struct FullTurns {
    turns: u32,
    /// Their component. A different one resets the count.
    component: Digest,
    until: ClusterTime,
}

impl FullTurns {
    /// One more than `before`.
    pub(super) fn after(before: Option<Self>, component: &Digest, now: ClusterTime) -> Self {
        let before = before.filter(|before| before.component == *component);
        let turns = before.map_or(0, |before| before.turns).saturating_add(1);
        let until = match turns.saturating_sub(FULL_TURN_BURST) {
            0 => now,
            beyond => now.after(backoff_after(beyond)),
        };
        Self {
            turns,
            component: component.clone(),
            until,
        }
    }

    /// The end of the backoff; `None` if it has passed or belongs to another component.
    pub(super) fn active_until(&self, component: &Digest, now: ClusterTime) -> Option<ClusterTime> {
        (self.until > now && self.component == *component).then_some(self.until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_full_turns_back_off() {
        let (one, other) = (Digest::of(b"1"), Digest::of(b"2"));
        let now = ClusterTime(5000);
        let mut full = None;
        let mut pauses = Vec::new();
        for _ in 0..20 {
            let next = FullTurns::after(full.take(), &one, now);
            pauses.push(
                next.active_until(&one, now)
                    .map_or(0, |until| until.since(now).0),
            );
            assert_eq!(next.active_until(&other, now), None);
            full = Some(next);
        }
        let seconds = [1, 2, 4, 8, 16, 32, 60, 60, 60, 60, 60, 60];
        let (free, slowed) = pauses.split_at(8);
        assert_eq!(free, [0; 8]);
        assert_eq!(slowed, seconds.map(|second| second * 1000));
        assert_eq!(
            FullTurns::after(full, &other, now).active_until(&other, now),
            None
        );
    }

    #[test]
    fn after_a_burst_turns_are_limited_per_second() {
        let mut pace = TurnRateLimiter::default();
        let mut now = ClusterTime(5000);
        let mut turns = 0;
        while pace.next(now) == now {
            pace.consume(now);
            turns += 1;
        }
        assert_eq!(turns, BURST);
        assert_eq!(pace.next(now), now.after(Millis(1000 / PER_SECOND)));
        now = now.after(Millis(1000));
        let before = turns;
        while pace.next(now) == now {
            pace.consume(now);
            turns += 1;
        }
        assert_eq!(turns - before, PER_SECOND);
        now = now.after(Millis(1_000_000));
        while pace.next(now) == now {
            pace.consume(now);
            turns += 1;
        }
        assert_eq!(turns - before - PER_SECOND, BURST, "no more than a burst");
    }
}
