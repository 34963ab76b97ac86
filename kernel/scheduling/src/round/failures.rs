//! Queries for the failures that only the leader knows: aborted turns, and refusals that a later
//! turn has replaced.

use kelson_model::id::WorkloadId;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::refusal::RefusedOp;
use kelson_scheduler_api::{RefusalRow, SeatId};
use kelson_state::State;

use super::memory::{RoundMemory, SeatBackoff};

/// How long a refusal is shown to users.
const REFUSAL_RETENTION: Millis = Millis(60_000);

impl RoundMemory {
    /// The current failure of a seat's component, in all turns or only those with deliveries.
    pub fn failing(&self, state: &State, seat: &SeatId) -> Option<&SeatBackoff> {
        let paused = self
            .pauses
            .get(seat)
            .filter(|it| it.is_for_active_component(state, seat));
        let both = paused.into_iter().chain(self.delivery_failure(state, seat));
        both.max_by_key(|it| it.strikes)
    }

    /// Its failure in turns that receive pending calls or messages.
    pub fn delivery_failure(&self, state: &State, seat: &SeatId) -> Option<&SeatBackoff> {
        let record = state.seats.get(seat)?;
        let waits = record.has_undelivered() || record.pending_calls(state.time).next().is_some();
        let pauses = self.seats.get(seat)?.delivery.pauses();
        let own = pauses.filter(|it| waits && it.is_for_active_component(state, seat));
        own.max_by_key(|it| it.strikes)
    }

    /// Whether the last turn that was given task messages aborted.
    pub(crate) fn fails_on_messages(&self, seat: &SeatId) -> bool {
        let known = self.seats.get(seat);
        known.is_some_and(|it| it.delivery.message_backoff.is_some())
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
            .filter(|_| now.since(last.at) <= REFUSAL_RETENTION);
        rows.find(|row| row.details.kind == RefusedOp::Launch && row.subject == workload.0)
    }
}

impl SeatBackoff {
    /// Whether it belongs to the active component.
    fn is_for_active_component(&self, state: &State, seat: &SeatId) -> bool {
        let framework = state.frameworks.get(&seat.framework);
        framework.is_some_and(|it| it.component.as_ref() == Some(&self.component))
    }
}
