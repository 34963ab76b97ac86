//! Left: a copy of the room that a seat has declined, for whoever explains beside the rounds.

use super::RoundMemory;
use crate::allocator::Declines;
use crate::port::SeatId;
use crate::state::State;

impl RoundMemory {
    /// What a seat has left of the room that it was offered for the demand that it has now.
    pub(crate) fn left_by(&self, state: &State, seat: &SeatId) -> Option<Box<dyn Declines + Send>> {
        let declined = self.declined_of(state, seat)?;
        Some(Box::new(declined.clone()))
    }
}
