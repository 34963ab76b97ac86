//! Records the notification cursor in the history, so that the next leader resumes there.

use crate::context::Context;
use crate::reply::Reply;
use crate::state::State;

/// Records that all notifications up to a history row were delivered or abandoned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordNotified {
    /// The row's number.
    pub number: u64,
}

form!(RecordNotified { number });

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordNotified) -> Reply {
    state.set_notified(command.number);
    context.done(None)
}
