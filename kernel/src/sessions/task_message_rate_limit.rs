//! Rate-limits task messages, fairly among seats.
//!
//! *Flow:* committed bytes incur a debt that is repaid over time. Recently active seats have equal
//! shares, and one share is reserved for a newcomer. A seat within its share gets a larger burst.
//! *Guarantees:* a seat exceeds its share only with capacity that the others leave unused.
//! *Caveats:* at most [`MAX_SEATS`] seats have a share. Seats admitted concurrently may each
//! overshoot by one entry, which is charged normally.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_scheduler_api::SeatId;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The fixed cost of an entry.
const ENTRY_OVERHEAD_BYTES: usize = 1000;
/// The burst allowed on a share and on the total. A seat within its share gets twice this on the
/// total.
const BURST: Duration = Duration::from_secs(1);
/// Maximum tracked seats.
const MAX_SEATS: usize = 256;

/// Limits one member's task messages to about 1 MB and 1,000 entries per second.
#[derive(Debug, Default)]
pub(crate) struct MessageRateLimiter {
    debts: Mutex<Debts>,
}

/// When the outstanding debts will be repaid.
#[derive(Debug, Default)]
struct Debts {
    /// The total, at one microsecond per byte.
    all: Option<Instant>,
    /// Per seat, at one microsecond per byte times the number of shares.
    seats: BTreeMap<SeatId, Instant>,
}

impl Debts {
    /// Whether a seat is within its share.
    fn has_share(&self, seat: &SeatId, now: Instant) -> bool {
        match self.seats.get(seat) {
            Some(paid) => *paid <= now + BURST,
            None => self.seats.len() < MAX_SEATS,
        }
    }
}

impl MessageRateLimiter {
    fn lock(&self) -> MutexGuard<'_, Debts> {
        self.debts.lock()
    }

    /// Whether a seat's tasks may send a message now.
    pub(crate) fn admits(&self, seat: &SeatId) -> bool {
        let (debts, now) = (self.lock(), Instant::now());
        let has_share = debts.has_share(seat, now);
        let burst = if has_share { BURST * 2 } else { BURST };
        debts.all.is_none_or(|paid| paid <= now + burst)
    }

    /// Charges one entry with these byte counts per seat.
    pub(crate) fn charge<'a>(&self, sent: impl IntoIterator<Item = (&'a SeatId, usize)>) {
        let mut by_seat: BTreeMap<&SeatId, usize> = BTreeMap::new();
        for (seat, bytes) in sent {
            *by_seat.entry(seat).or_default() += bytes;
        }
        let overhead = ENTRY_OVERHEAD_BYTES.div_ceil(by_seat.len().max(1));
        let (mut debts, now) = (self.lock(), Instant::now());
        debts.seats.retain(|_, paid| *paid > now);
        for (seat, bytes) in by_seat {
            let micros = u64::try_from(bytes + overhead).unwrap_or(u64::MAX);
            let cost = Duration::from_micros(micros);
            let due = debts.all.map_or(now, |paid| paid.max(now));
            debts.all = Some(due + cost);
            if debts.has_share(seat, now) {
                let due = *debts.seats.entry(seat.clone()).or_insert(now);
                let shares = u32::try_from(debts.seats.len() + 1).unwrap_or(u32::MAX);
                debts.seats.insert(seat.clone(), due + cost * shares);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::object::{Namespace, ObjectKey};
    use tokio::time::advance;

    use super::*;

    fn seat(number: usize) -> SeatId {
        let namespace = Namespace::default_namespace();
        SeatId {
            framework: ObjectKey::new("Framework", namespace.clone(), &format!("f{number}")),
            namespace,
        }
    }

    /// Charges entries worth 100 ms until the seat is throttled, and returns their number.
    fn exhaust(limiter: &MessageRateLimiter, seat: &SeatId) -> usize {
        let mut count = 0;
        while limiter.admits(seat) {
            limiter.charge([(seat, 99_000)]);
            count += 1;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn a_burst_is_repaid_over_time() {
        let limiter = MessageRateLimiter::default();
        assert_eq!(exhaust(&limiter, &seat(0)), 11);
        advance(Duration::from_millis(500)).await;
        assert_eq!(exhaust(&limiter, &seat(0)), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_greedy_seat_leaves_the_others_their_shares() {
        let limiter = MessageRateLimiter::default();
        let (mut first, mut second) = (0, 0);
        for _ in 0..100 {
            first += exhaust(&limiter, &seat(0));
            second += exhaust(&limiter, &seat(1));
            assert!(limiter.admits(&seat(2)), "it has said nothing");
            advance(Duration::from_millis(100)).await;
        }
        assert!(second >= 33, "{second} beside {first}");
        assert!(first + second <= 121, "{second} beside {first}");
    }

    #[tokio::test(start_paused = true)]
    async fn tracked_seats_are_bounded_and_repaid_ones_are_dropped() {
        let limiter = MessageRateLimiter::default();
        for number in 0..2 * MAX_SEATS {
            limiter.charge([(&seat(number), 1)]);
        }
        assert_eq!(limiter.lock().seats.len(), MAX_SEATS);
        advance(BURST).await;
        limiter.charge([(&seat(0), 1)]);
        assert_eq!(limiter.lock().seats.len(), 1);
    }
}
