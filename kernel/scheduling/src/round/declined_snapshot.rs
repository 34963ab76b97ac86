//! Left: a copy of the room that a seat has declined, for whoever explains beside the rounds.

use kelson_scheduler_api::SeatId;
use kelson_state::State;

use super::memory::RoundMemory;
use crate::allocator::Declines;

impl RoundMemory {
    /// What a seat has left of the room that it was offered for the demand that it has now.
    pub(crate) fn left_by(&self, state: &State, seat: &SeatId) -> Option<Box<dyn Declines + Send>> {
        let declined = self.declined_of(state, seat)?;
        Some(Box::new(declined.clone()))
    }
}
