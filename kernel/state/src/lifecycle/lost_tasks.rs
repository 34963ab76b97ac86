//! Marks tasks on unreachable agents as lost.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::{Exit, ExitCause, TaskState};

use super::termination::terminate_task;
use crate::context::Context;
use crate::state::State;
use crate::tasks::TaskRef;

/// The live tasks on an agent.
pub(crate) fn live_on(state: &State, agent: AgentId) -> Vec<TaskId> {
    let tasks = state.tasks_on(agent);
    let live = tasks.filter(|task| !task.state().is_terminal());
    live.map(|task| task.id()).collect()
}

/// Marks a task lost. If it is still running, it is stopped when its agent returns.
pub(crate) fn mark_lost(state: &mut State, context: &Context, task: TaskId, reason: &str) {
    if let Some(task) = state.tasks.get(task).map(TaskRef::draft) {
        let exit = Exit {
            reason: reason.to_owned(),
            cause: Some(ExitCause::AgentGone),
            ..Exit::default()
        };
        terminate_task(state, context, task, TaskState::Lost, exit);
    }
}
