//! RecordTold: how far receivers have been told of the history, for whoever leads next.

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Says that each notification up to a row of the history has arrived, or was given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordTold {
    /// The row's number.
    pub number: u64,
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordTold) -> Reply {
    state.put_told(command.number);
    context.done(None)
}
