//! When a seat is shown what was refused of its last turn: at once, but ever later where turn after
//! turn is refused, or the same thing again and again. Else it would fill the log.

use std::sync::Arc;

use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::RefusalRow;
use kelson_state::record::Seat;

use super::memory::{SeatMemory, pause_after};

/// How often the same may be refused, with other turns in between, and be shown at once.
const FREE_REPEATS: u32 = 8;
/// After so long without a refusal, the next one repeats nothing: twice the longest pause.
const FORGIVEN: Millis = Millis(120_000);

/// The refusals of a seat's last turn.
#[derive(Debug, Clone)]
pub(super) struct Refused {
    turn_no: u64,
    /// How many turns in a row had some.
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
    /// How many turns had the same.
    times: u32,
}

impl SeatMemory {
    /// Notes the refusals of this turn, or that there are none.
    pub(super) fn note_refusals(&mut self, seat: &Seat, now: ClusterTime) {
        if seat.refusals.is_empty() {
            self.refused = None;
            return;
        }
        let (turn_no, rows) = (seat.turn_no, Arc::clone(&seat.refusals));
        let is_noted = self
            .refused
            .as_ref()
            .is_some_and(|it| it.turn_no == turn_no);
        let last = self.last_refusals.take();
        let last = last.filter(|it| now.since(it.at) <= FORGIVEN && are_alike(&it.rows, &rows));
        let times = last.map_or(1, |it| it.times.saturating_add(u32::from(!is_noted)));
        self.last_refusals = Some(LastRefusals {
            rows,
            at: now,
            times,
        });
        if is_noted {
            return;
        }
        let before = self.refused.as_ref().map_or(0, |it| it.turns);
        let at = match before.max(times.saturating_sub(FREE_REPEATS)) {
            0 => now,
            failures => now.after(pause_after(failures)),
        };
        let turns = before.saturating_add(1);
        self.refused = Some(Refused { turn_no, turns, at });
    }
}

/// Whether the same was refused for the same cause, in whichever groups and words.
fn are_alike(some: &[RefusalRow], others: &[RefusalRow]) -> bool {
    let what = |row: &RefusalRow| (row.subject, row.details);
    some.iter().map(what).eq(others.iter().map(what))
}
