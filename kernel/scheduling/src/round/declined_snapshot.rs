//! Copies a seat's declined offers, for explanations that run concurrently with rounds.

use kelson_scheduler_api::SeatId;
use kelson_state::State;

use super::memory::RoundMemory;
use crate::allocator::Declines;

impl RoundMemory {
    /// A copy of the offers that a seat has declined for its current demand.
    pub(crate) fn declined_snapshot(
        &self,
        state: &State,
        seat: &SeatId,
    ) -> Option<Box<dyn Declines + Send>> {
        let declined = self.declined_of(state, seat)?;
        Some(Box::new(declined.clone()))
    }
}
