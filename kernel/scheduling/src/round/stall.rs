//! Stalls: turns that commit, achieve nothing, and ask for the next turn immediately.

use kelson_scheduler_api::{SeatId, TurnOutcome, TurnRequest};

use super::memory::RoundMemory;

/// Consecutive stalled turns after which the cause is looked for.
const STALLED_TURNS: u32 = 32;

/// Whether any write differs from the stored value.
pub(crate) fn changes_state(request: &TurnRequest, outcome: &TurnOutcome) -> bool {
    let mut writes = outcome.writes.iter();
    writes.any(|it| it.value.as_deref() != request.pairs.get(&it.key).map(|value| &**value))
}

/// Whether a turn only stores the same backlog again. One that writes nothing is merely polling.
pub(crate) fn is_stalled(request: &TurnRequest, outcome: &TurnOutcome) -> bool {
    outcome.wake_at.is_some_and(|at| at <= request.now)
        && outcome.operations.is_empty()
        && outcome.demand_changes.is_empty()
        && !outcome.writes.is_empty()
        && !changes_state(request, outcome)
}

impl RoundMemory {
    /// Whether a seat's stall is due for a diagnosis. The intervals double while it lasts.
    pub(crate) fn has_stalled(&self, seat: &SeatId) -> bool {
        let turns = self.seats.get(seat).map_or(0, |it| it.stalled_turns);
        turns >= STALLED_TURNS && turns.is_power_of_two()
    }
}
