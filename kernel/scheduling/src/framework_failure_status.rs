//! Reports failing turns in the status of their Framework.

use kelson_model::feature::Feature;
use kelson_model::framework::FrameworkFailureCause;
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::command::FailFramework;
use kelson_state::record::Seat;

use crate::round::RoundMemory;

/// Consecutive aborted turns after which a framework that is not on probation is `Failing`.
const STRIKES: u32 = 3;

/// The command to propose after a seat's turn if its component has begun to fail or has recovered
/// in all seats. Only the leader knows of aborted turns. On probation, the state suffices until the
/// seat has committed a turn.
pub fn failure_update(state: &State, memory: &RoundMemory, seat: &SeatId) -> Option<FailFramework> {
    let key = &seat.framework;
    let (probation, framework) = (state.probations.get(key), state.frameworks.get(key)?);
    let is_reported = state.has(Feature::WorkloadIsolation) && !framework.is_built_in;
    if probation.is_none() && !is_reported {
        return None;
    }
    let failure = |seat: &Seat| {
        let id = &seat.id;
        let Some(probation) = probation else {
            // A call that aborts turns harms only its caller.
            let is_blocked = memory
                .pauses()
                .get(id)
                .is_some_and(|it| it.strikes >= STRIKES)
                || memory.fails_on_messages(id);
            let pause = memory
                .failing(state, id)
                .filter(|it| is_blocked && it.strikes >= STRIKES);
            return pause.map(|it| format!("the turns of {id} abort: {}", it.error));
        };
        let counts = probation.counts_failures_in(&id.namespace) && state.untried(seat).is_none();
        let pause = memory.failing(state, id);
        let fault = &pause.filter(|it| counts && it.strikes > 0)?.error;
        Some(format!(
            "turns of {id} were aborted during its probation: {fault}"
        ))
    };
    let cause = FrameworkFailureCause::Failing;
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
