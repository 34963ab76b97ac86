//! Stops one task manually. Its scheduler replaces it, and the drift report names the user.

use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::object::ObjectKey;
use kelson_model::request::{Refusal, StopTask};
use kelson_model::task::StopReason;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::order_stop;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(StopTask { task });

impl ClientCommand for StopTask {
    fn required_role(&self, state: &State) -> (Role, AccessScope) {
        let scope = AccessScope::for_task(state, Some(self.task));
        (Role::Operator, scope)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.task.to_string())
    }

    fn changed_objects<'a>(&'a self, state: &'a State) -> Vec<&'a ObjectKey> {
        Vec::from_iter(state.tasks.get(self.task).map(|it| it.object()))
    }
}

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
