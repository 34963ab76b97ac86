//! Maps cluster time to wall time, using the leader's clock.

use kelson_model::time::WallTime;

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Sets the wall time that schedulers see, which may move it backwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetClock {
    /// The wall time at which cluster time was 0.
    pub epoch: WallTime,
}

form!(SetClock { epoch });

pub(crate) fn apply(state: &mut State, context: &Context, command: &SetClock) -> Reply {
    let SetClock { epoch } = command;
    let was_set = state.epoch != WallTime::default();
    let before = state.wall_at(context.now);
    state.set_epoch(*epoch);
    // Setting it for the first time is not a change worth an event.
    if was_set {
        let wall = state.wall_at(context.now);
        state.note_outage(context.now, wall.0.saturating_sub(before.0));
        let message = format!("the schedulers' clock was set to {wall} (was {before})");
        state.push_event(context.event("ClockSet", None, message));
    }
    context.done(None)
}
