//! Records the tasks that an agent adopted from another cluster runs and this cluster does not
//! know.

use core::net::IpAddr;

use imbl::OrdMap;
use kelson_model::id::{AgentId, TaskId};
use kelson_model::request::Refusal;
use kelson_model::text;

use super::session::reject_stale_incarnation;
use crate::context::Context;
use crate::record::{MAX_UNKNOWN_TASKS, UnknownTask};
use crate::reply::Reply;
use crate::state::State;

/// The complete list of an agent's unknown tasks. They keep running until a user stops them
/// explicitly.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordUnknownTasks {
    /// The reporting agent.
    pub agent: AgentId,
    /// Its current incarnation.
    pub incarnation: u64,
    /// Their IDs and names. The first [`MAX_UNKNOWN_TASKS`] are stored.
    pub tasks: Vec<(TaskId, String)>,
    /// The task addresses that they hold.
    pub addresses: Vec<(TaskId, IpAddr)>,
}

form!(RecordUnknownTasks {
    agent,
    incarnation,
    tasks,
    addresses since 4,
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordUnknownTasks,
) -> Result<Reply, Refusal> {
    let agent = command.agent;
    if let Some(over) = reject_stale_incarnation(state, agent, command.incarnation) {
        return Ok(over);
    }
    state.skip_task_ids(command.tasks.iter().map(|(task, _)| *task));
    let known = state.unknown_tasks.get(&agent).cloned().unwrap_or_default();
    let unknown = command.tasks.iter();
    let unknown = unknown.filter(|(task, _)| !state.tasks.contains(*task));
    let reported = unknown.take(MAX_UNKNOWN_TASKS).map(|(task, name)| {
        let record = UnknownTask {
            name: text::message(name),
            is_stopping: known.get(task).is_some_and(|it| it.is_stopping),
        };
        (*task, record)
    });
    let reported: OrdMap<TaskId, UnknownTask> = reported.collect();
    for (task, address) in command
        .addresses
        .iter()
        .filter(|it| reported.contains_key(&it.0))
    {
        if state.task_address(*task).is_none() {
            let other = state
                .tasks_at(*address)
                .find(|it| state.tasks.contains(*it));
            if let Some(other) = other {
                let message = format!(
                    "unmanaged task {task} on {agent} has the address {address} of {other}; stop one of them with `kelson stop`"
                );
                state.push_event(context.event("AddressConflict", None, message));
            }
            state.hold_address(agent, *task, *address);
        }
    }
    if reported == known {
        return Ok(context.done(None));
    }
    let new = reported.keys().filter(|task| !known.contains_key(*task));
    let new = u64::try_from(new.count()).unwrap_or(u64::MAX);
    if new > 0 {
        let message = format!(
            "{agent} runs {} unknown to this cluster; use `kelson stop` to stop them",
            text::pluralize(new, "task")
        );
        state.push_event(context.event("StrangersFound", None, message));
    }
    state.put_unknown_tasks(agent, reported);
    Ok(context.done(None))
}
