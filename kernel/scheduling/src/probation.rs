//! Reports failing turns during the verification period of an upgraded framework.

use kelson_model::framework::FaultCause;
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::command::FailFramework;
use kelson_state::record::Seat;

use crate::round::RoundMemory;

/// What is to be said behind a turn of a seat, since only the leader knows of void ones: that
/// its component on probation has begun to fail, or does so in no seat any more. Before a turn
/// has counted there, the state tells enough.
pub fn news_of_probation(
    state: &State,
    memory: &RoundMemory,
    seat: &SeatId,
) -> Option<FailFramework> {
    let key = &seat.framework;
    let (probation, framework) = (state.probations.get(key)?, state.frameworks.get(key)?);
    let failure = |seat: &Seat| {
        let id = &seat.id;
        let counts = probation.counts(&id.namespace) && state.untried(seat).is_none();
        let pause = memory.failing(state, id);
        let fault = &pause.filter(|it| counts && it.strikes > 0)?.fault;
        Some(format!("turns of {id} are void in its probation: {fault}"))
    };
    let cause = FaultCause::Failing;
    let reason = if framework.fault.is_none() {
        failure(state.seats.get(seat)?.as_ref())?
    } else {
        let mut seats = state.seats_of(key);
        (framework.cause == cause && seats.all(|it| failure(it.as_ref()).is_none()))
            .then(String::new)?
    };
    let component = framework.component.clone()?;
    Some(FailFramework::new(key.clone(), component, cause, &reason))
}
