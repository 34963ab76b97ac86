//! Stops one task manually. Its scheduler replaces it, and the drift report names the user.

use kelson_model::code::Code;
use kelson_model::request::{Refusal, StopTask};
use kelson_model::task::StopReason;

use crate::context::Context;
use crate::lifecycle::order_stop;
use crate::reply::{Reply, refusal};
use crate::state::State;

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &StopTask,
) -> Result<Reply, Refusal> {
    if !state.tasks.contains(command.task) && state.stop_unknown_task(command.task) {
        return Ok(context.done(None));
    }
    let key = match state.tasks.get(command.task) {
        None => {
            return Err(refusal(
                Code::NoSuchTask,
                format!("there is no task {}", command.task),
                "see `kelson tasks`",
            ));
        }
        Some(task) if task.state().is_terminal() => {
            return Err(refusal(
                Code::NoSuchTask,
                format!("{} has already ended", command.task),
                "see `kelson tasks`",
            ));
        }
        Some(task) => task.object().clone(),
    };
    if order_stop(state, context, command.task, StopReason::ByHand) {
        let message = format!("{} of {key} was stopped manually", command.task);
        state.push_edit(context, &key, None, &message);
    }
    Ok(context.done(None))
}
