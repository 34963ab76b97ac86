//! RecordStatuses: what an agent says of its tasks; each (task, sequence) counts once, and terminal
//! is terminal.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::{CheckState, ExitCause, TaskState, TaskStatus};
use kelson_model::time::ClusterTime;
use serde::Deserialize;

use crate::command::agents::session::refuse_older;
use crate::context::Context;
use crate::lifecycle::{Step, end_task, settle_volumes, tell_of};
use crate::reply::Reply;
use crate::state::State;

/// Records a batch of status updates of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordStatuses {
    /// Who says so.
    pub agent: AgentId,
    /// The incarnation of its session; an older one is refused.
    pub incarnation: u64,
    /// What it says.
    pub statuses: Vec<TaskStatus>,
}

impl RecordStatuses {
    /// The same as far as a cluster of this version knows why tasks end.
    #[must_use]
    pub fn known_since(mut self, cluster_version: u32) -> Self {
        let statuses = self.statuses.iter_mut();
        for exit in statuses.filter_map(|status| status.exit.as_mut()) {
            if cluster_version < 2 && exit.cause == Some(ExitCause::MachineUnfit) {
                exit.cause = None;
            }
        }
        self
    }
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordStatuses) -> Reply {
    let mut running = Vec::new();
    let reply = record(state, context, command, &mut running);
    tell_of(state, context, Step::Running, &running);
    reply
}

/// Records a batch, and adds the tasks that run since it to those that people are told of: agents
/// that say so together are told of together.
pub(crate) fn record(
    state: &mut State,
    context: &Context,
    command: &RecordStatuses,
    running: &mut Vec<TaskId>,
) -> Reply {
    if let Some(over) = refuse_older(state, command.agent, command.incarnation) {
        return over;
    }
    for status in &command.statuses {
        state.account_for_status(command.agent, status);
        if record_one(state, context, command.agent, status) {
            running.push(status.task);
        }
    }
    context.done(None)
}

/// Applies one update; unknown tasks, repeated sequences and updates after the end change nothing.
/// Returns whether the task runs since then.
fn record_one(state: &mut State, context: &Context, agent: AgentId, status: &TaskStatus) -> bool {
    let Some(task) = state.tasks.get(status.task) else {
        return false;
    };
    if task.agent() != agent || task.sequence() >= status.sequence || task.state().is_terminal() {
        return false;
    }
    let healthy_since = match (status.health, task.healthy_since()) {
        // A task that ends has no health any more; how long it was healthy still counts for the
        // next attempt.
        (_, since) if matches!(status.state, TaskState::Stopping) || status.state.is_terminal() => {
            since
        }
        (CheckState::Healthy, Some(since)) => Some(since),
        // Cluster time stands still while no member leads, so a task may have been healthy for
        // longer than the cluster has had time; and to schedulers, the time 0 is none.
        (CheckState::Healthy, None) => Some(ClusterTime(
            context.now.0.saturating_sub(status.healthy_for).max(1),
        )),
        (CheckState::Unknown | CheckState::Unhealthy, _) => None,
    };
    let is_moved = task.state() != status.state;
    let has_begun = status.pid.is_some() && task.pid().is_none();
    let mut draft = task.draft();
    draft.set_sequence(status.sequence);
    draft.set_health(status.health, healthy_since);
    draft.set_ready(status.ready && !status.state.is_terminal());
    draft.set_program(status.pid, status.started_at.or(task.started_at()));
    draft.set_words(&status.isolation, &status.message);
    if has_begun {
        settle_volumes(state, draft.as_ref(), true);
    }
    if status.state.is_terminal() {
        let exit = status.exit.clone().unwrap_or_default();
        if let Some(has_run) = exit.has_run() {
            settle_volumes(state, draft.as_ref(), has_run);
        }
        end_task(state, context, draft, status.state, exit);
        return false;
    }
    if is_moved {
        draft.set_state(status.state, context.now);
    }
    state.put_task(draft);
    is_moved && status.state == TaskState::Running
}
