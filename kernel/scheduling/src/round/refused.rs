//! Schedules the turn that shows a seat its refusals. It is immediate, but backs off for
//! consecutive or repeated refusals, which would otherwise flood the log.

use std::sync::Arc;

use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::RefusalRow;
use kelson_state::record::Seat;

use super::memory::{SeatMemory, backoff_after};

/// How often the same refusal may recur, with other turns in between, before backoff starts.
const FREE_REPEATS: u32 = 8;
/// After this long without a refusal, the next is not a repeat. It is twice the maximum backoff.
const REPEAT_WINDOW: Millis = Millis(120_000);

/// The refusals of a seat's last turn.
#[derive(Debug, Clone)]
pub(super) struct Refused {
    turn_no: u64,
    /// The number of consecutive turns with refusals.
    turns: u32,
    /// When they are shown.
    pub(super) at: ClusterTime,
}

/// The last refusals that a seat has had.
#[derive(Debug, Clone)]
pub(super) struct LastRefusals {
    pub(super) rows: Arc<Vec<RefusalRow>>,
    /// When they were last seen.
    pub(super) at: ClusterTime,
    /// The number of turns with the same refusals.
    times: u32,
}

impl SeatMemory {
    /// Records the refusals of the last turn, or their absence.
    pub(super) fn record_refusals(&mut self, seat: &Seat, now: ClusterTime) {
        if seat.refusals.is_empty() {
            self.refused = None;
            return;
        }
        let (turn_no, rows) = (seat.turn_no, Arc::clone(&seat.refusals));
        let is_recorded = self
            .refused
            .as_ref()
            .is_some_and(|it| it.turn_no == turn_no);
        let last = self.last_refusals.take();
        let last =
            last.filter(|it| now.since(it.at) <= REPEAT_WINDOW && are_alike(&it.rows, &rows));
        let times = last.map_or(1, |it| it.times.saturating_add(u32::from(!is_recorded)));
        self.last_refusals = Some(LastRefusals {
            rows,
            at: now,
            times,
        });
        if is_recorded {
            return;
        }
        let before = self.refused.as_ref().map_or(0, |it| it.turns);
        let at = match before.max(times.saturating_sub(FREE_REPEATS)) {
            0 => now,
            failures => now.after(backoff_after(failures)),
        };
        let turns = before.saturating_add(1);
        self.refused = Some(Refused { turn_no, turns, at });
    }
}

/// Whether the same operations were rejected for the same causes, ignoring groups and wording.
fn are_alike(some: &[RefusalRow], others: &[RefusalRow]) -> bool {
    let what = |row: &RefusalRow| (row.subject, row.details);
    some.iter().map(what).eq(others.iter().map(what))
}
