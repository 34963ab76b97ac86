//! Lose: nobody waits any more for a task whose agent cannot be reached.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::{Exit, ExitCause, TaskState};

use super::end::end_task;
use crate::context::Context;
use crate::state::State;
use crate::tasks::TaskRef;

/// The tasks on an agent that have not ended.
pub(crate) fn live_on(state: &State, agent: AgentId) -> Vec<TaskId> {
    let tasks = state.tasks_on(agent);
    let live = tasks.filter(|task| !task.state().is_terminal());
    live.map(|task| task.id()).collect()
}

/// Takes a task for lost: what still runs of it ends when its agent is back.
pub(crate) fn lose(state: &mut State, context: &Context, task: TaskId, reason: &str) {
    if let Some(task) = state.tasks.get(task).map(TaskRef::draft) {
        let exit = Exit {
            reason: reason.to_owned(),
            cause: Some(ExitCause::AgentGone),
            ..Exit::default()
        };
        end_task(state, context, task, TaskState::Lost, exit);
    }
}
