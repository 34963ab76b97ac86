//! Allowance: how much of what tasks say may go into the log, and whose.
//!
//! *Flow:* what is taken is paid with time. Each seat has a part: as much as each other one that
//! has spoken lately, with one part left for whoever has not. Within it a seat may run the member
//! further into debt than anybody may beyond theirs. *Guarantees:* a seat gets more than its part
//! only of what the others leave. *Caveats:* [`MOST_SEATS`] have a part at a time. Those that are
//! admitted at the same moment may each take an entry beyond it, which is paid like any other.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kelson_scheduler_api::SeatId;
use tokio::time::Instant;

/// What an entry costs beside what is said in it, in bytes.
const ENTRY_BYTES: usize = 1000;
/// What may be taken ahead: of a part, of the whole, and of the whole once more within a part.
const AHEAD: Duration = Duration::from_secs(1);
/// Seats that are remembered.
const MOST_SEATS: usize = 256;

/// What tasks may say over the sessions of one member: about 1 MB a second, and 1,000 entries.
#[derive(Debug, Default)]
pub(crate) struct Allowance {
    debts: Mutex<Debts>,
}

/// When what was taken is paid.
#[derive(Debug, Default)]
struct Debts {
    /// All of it: a byte takes a microsecond.
    all: Option<Instant>,
    /// What seats took of their parts: a byte takes as many as there are parts.
    seats: BTreeMap<SeatId, Instant>,
}

impl Debts {
    /// Whether something is left of the part of a seat.
    fn has_part(&self, seat: &SeatId, now: Instant) -> bool {
        match self.seats.get(seat) {
            Some(paid) => *paid <= now + AHEAD,
            None => self.seats.len() < MOST_SEATS,
        }
    }
}

impl Allowance {
    fn lock(&self) -> MutexGuard<'_, Debts> {
        self.debts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether tasks of a seat may say something; false: too much was said just now.
    pub(crate) fn admits(&self, seat: &SeatId) -> bool {
        let (debts, now) = (self.lock(), Instant::now());
        let has_part = debts.has_part(seat, now);
        let ahead = if has_part { AHEAD * 2 } else { AHEAD };
        debts.all.is_none_or(|paid| paid <= now + ahead)
    }

    /// Takes an entry in which tasks of these seats say so many bytes.
    pub(crate) fn take<'a>(&self, said: impl IntoIterator<Item = (&'a SeatId, usize)>) {
        let mut by_seat: BTreeMap<&SeatId, usize> = BTreeMap::new();
        for (seat, bytes) in said {
            *by_seat.entry(seat).or_default() += bytes;
        }
        let beside = ENTRY_BYTES.div_ceil(by_seat.len().max(1));
        let (mut debts, now) = (self.lock(), Instant::now());
        debts.seats.retain(|_, paid| *paid > now);
        for (seat, bytes) in by_seat {
            let micros = u64::try_from(bytes + beside).unwrap_or(u64::MAX);
            let price = Duration::from_micros(micros);
            let due = debts.all.map_or(now, |paid| paid.max(now));
            debts.all = Some(due + price);
            if debts.has_part(seat, now) {
                let due = *debts.seats.entry(seat.clone()).or_insert(now);
                let parts = u32::try_from(debts.seats.len() + 1).unwrap_or(u32::MAX);
                debts.seats.insert(seat.clone(), due + price * parts);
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

    /// Takes entries of a tenth of a second for a seat while it may; says how many.
    fn take_all(allowance: &Allowance, seat: &SeatId) -> usize {
        let mut count = 0;
        while allowance.admits(seat) {
            allowance.take([(seat, 99_000)]);
            count += 1;
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_taken_ahead_is_paid_with_time() {
        let allowance = Allowance::default();
        assert_eq!(take_all(&allowance, &seat(0)), 11);
        advance(Duration::from_millis(500)).await;
        assert_eq!(take_all(&allowance, &seat(0)), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn a_seat_that_always_comes_first_leaves_the_others_their_parts() {
        let allowance = Allowance::default();
        let (mut first, mut second) = (0, 0);
        for _ in 0..100 {
            first += take_all(&allowance, &seat(0));
            second += take_all(&allowance, &seat(1));
            assert!(allowance.admits(&seat(2)), "it has said nothing");
            advance(Duration::from_millis(100)).await;
        }
        assert!(second >= 33, "{second} beside {first}");
        assert!(first + second <= 121, "{second} beside {first}");
    }

    #[tokio::test(start_paused = true)]
    async fn only_so_many_seats_are_remembered_and_none_that_has_paid() {
        let allowance = Allowance::default();
        for number in 0..2 * MOST_SEATS {
            allowance.take([(&seat(number), 1)]);
        }
        assert_eq!(allowance.lock().seats.len(), MOST_SEATS);
        advance(AHEAD).await;
        allowance.take([(&seat(0), 1)]);
        assert_eq!(allowance.lock().seats.len(), 1);
    }
}
