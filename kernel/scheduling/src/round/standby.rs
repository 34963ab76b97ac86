//! Lets a follower prepare a seat's instance, so that as the leader it need not restore one.
//!
//! A standby instance has been restored and has run one turn that changed nothing, like that of an
//! idle seat on the leader. It stays valid until the seat commits a turn.

use kelson_model::id::{Digest, Index};
use kelson_scheduler_api::{SeatId, TurnRequest};
use kelson_state::State;

use super::{plan_query, seed};

/// What a standby instance has seen.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyPoint {
    /// The index of the state that it was restored from.
    pub(super) cursor: Index,
    turn_no: u64,
    component: Digest,
}

impl StandbyPoint {
    /// Whether the instance becomes current by receiving the rows that have changed since.
    pub fn is_valid(&self, state: &State, seat: &SeatId) -> bool {
        let framework = state.frameworks.get(&seat.framework);
        let is_unchanged = state.seats.get(seat).is_some_and(|it| {
            it.turn_no == self.turn_no && it.skipped.is_empty() && it.isolated.is_empty()
        });
        is_unchanged
            && framework.is_some_and(|it| it.component.as_ref() == Some(&self.component))
            && state.seat_tombstones_since(self.cursor).is_some()
    }
}

/// The turn that prepares a standby instance; `None` if the seat cannot have one. The instance may
/// be kept only if [`is_no_op`](super::is_no_op) holds for the outcome in this state.
pub fn plan_standby(state: &State, seat: &SeatId) -> Option<(TurnRequest, StandbyPoint)> {
    let query = plan_query(state, seat, state.time)?;
    let point = StandbyPoint {
        cursor: state.index,
        turn_no: query.turn_no,
        component: query.component.clone(),
    };
    let turn_no = query.turn_no + 1;
    let request = TurnRequest {
        turn_no,
        seed: seed(state, seat, turn_no),
        is_throw_away: false,
        ..query
    };
    point.is_valid(state, seat).then_some((request, point))
}
