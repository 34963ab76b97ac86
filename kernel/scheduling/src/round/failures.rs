//! What goes wrong with a seat, as far as only the leader knows of it: void turns, and refusals
//! that a later turn has replaced.

use kelson_model::id::WorkloadId;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::refusal::RefusedWish;
use kelson_scheduler_api::{RefusalRow, SeatId};
use kelson_state::State;

use super::memory::{Pause, RoundMemory};

/// For how long people are told of a refusal.
const REFUSAL_TOLD: Millis = Millis(60_000);

impl RoundMemory {
    /// How a seat's component fails now: in all turns, or in those that are told what waits for it.
    pub fn failing(&self, state: &State, seat: &SeatId) -> Option<&Pause> {
        let paused = self.pauses.get(seat).filter(|it| it.is_of(state, seat));
        let both = paused.into_iter().chain(self.deafness(state, seat));
        both.max_by_key(|it| it.strikes)
    }

    /// How it fails in the turns that are shown the calls and messages that wait for it.
    pub fn deafness(&self, state: &State, seat: &SeatId) -> Option<&Pause> {
        let record = state.seats.get(seat)?;
        let waits = record.is_called() || record.waiting_calls(state.time).next().is_some();
        let pauses = self.seats.get(seat)?.hearing.pauses();
        let own = pauses.filter(|it| waits && it.is_of(state, seat));
        own.max_by_key(|it| it.strikes)
    }

    /// Whether the last turn that was given task messages aborted.
    pub(crate) fn fails_on_messages(&self, seat: &SeatId) -> bool {
        let known = self.seats.get(seat);
        known.is_some_and(|it| it.hearing.over_messages.is_some())
    }

    /// A launch of this workload that was refused within the last minute.
    pub(crate) fn refused_launch(
        &self,
        seat: &SeatId,
        workload: WorkloadId,
        now: ClusterTime,
    ) -> Option<&RefusalRow> {
        let last = self.seats.get(seat)?.last_refusals.as_ref()?;
        let mut rows = last
            .rows
            .iter()
            .filter(|_| now.since(last.at) <= REFUSAL_TOLD);
        rows.find(|row| row.details.wish == RefusedWish::Launch && row.subject == workload.0)
    }
}

impl Pause {
    /// Whether it is of the component that is in force.
    fn is_of(&self, state: &State, seat: &SeatId) -> bool {
        let framework = state.frameworks.get(&seat.framework);
        framework.is_some_and(|it| it.component.as_ref() == Some(&self.component))
    }
}
