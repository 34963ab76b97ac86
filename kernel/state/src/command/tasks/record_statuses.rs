//! Records an agent's task status updates. Each (task, sequence) is applied once, and a terminal
//! state is final.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::{CheckState, TaskState, TaskStatus};
use kelson_model::time::ClusterTime;
use serde::Deserialize;

use crate::command::agents::session::reject_stale_incarnation;
use crate::compat;
use crate::context::Context;
use crate::lifecycle::{
    TaskMilestone, emit_task_events, finish_volume_creation, record_restarts, terminate_task,
};
use crate::reply::Reply;
use crate::state::State;

/// Records a batch of status updates of one agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordStatuses {
    /// The reporting agent.
    pub agent: AgentId,
    /// The incarnation of its session; an older one is refused.
    pub incarnation: u64,
    /// The updates.
    pub statuses: Vec<TaskStatus>,
}

impl RecordStatuses {
    /// Strips the exit causes and restarts that this cluster version does not support.
    #[must_use]
    pub fn restricted_to(mut self, cluster_version: u32) -> Self {
        for status in &mut self.statuses {
            compat::restrict_status(cluster_version, status);
        }
        self
    }
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordStatuses) -> Reply {
    let mut running = Vec::new();
    let reply = record(state, context, command, &mut running);
    emit_task_events(state, context, TaskMilestone::Running, &running);
    reply
}

/// Records a batch and adds the tasks that started running to `running`, so that events can be
/// aggregated across the agents of one entry.
pub(crate) fn record(
    state: &mut State,
    context: &Context,
    command: &RecordStatuses,
    running: &mut Vec<TaskId>,
) -> Reply {
    if let Some(over) = reject_stale_incarnation(state, command.agent, command.incarnation) {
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

/// Applies one update. Unknown tasks, repeated sequence numbers and updates after termination are
/// ignored. Returns whether the task started running.
fn record_one(state: &mut State, context: &Context, agent: AgentId, status: &TaskStatus) -> bool {
    let Some(task) = state.tasks.get(status.task) else {
        return false;
    };
    if task.agent() != agent || task.sequence() >= status.sequence || task.state().is_terminal() {
        return false;
    }
    let shown = record_restarts(state, context, status);
    let status = shown.as_ref().unwrap_or(status);
    let Some(task) = state.tasks.get(status.task) else {
        return false;
    };
    let healthy_since = match (status.health, task.healthy_since()) {
        // A stopping task has no health, but how long it was healthy still matters for the next
        // attempt.
        (_, since) if matches!(status.state, TaskState::Stopping) || status.state.is_terminal() => {
            since
        }
        (CheckState::Healthy, Some(since)) => Some(since),
        // Cluster time stops while there is no leader, so a task may have been healthy for longer
        // than all elapsed cluster time. Schedulers read time 0 as unset.
        (CheckState::Healthy, None) => Some(ClusterTime(
            context.now.0.saturating_sub(status.healthy_for).max(1),
        )),
        (CheckState::Unknown | CheckState::Unhealthy, _) => None,
    };
    let state_changed = task.state() != status.state;
    let has_started = status.pid.is_some() && task.pid().is_none();
    let mut draft = task.draft();
    draft.set_sequence(status.sequence);
    draft.set_health(status.health, healthy_since);
    draft.set_ready(status.ready && !status.state.is_terminal());
    draft.set_process(status.pid, status.started_at.or(task.started_at()));
    draft.set_status_text(&status.isolation, &status.message);
    if has_started {
        finish_volume_creation(state, draft.as_ref(), true);
    }
    if status.state.is_terminal() {
        let exit = status.exit.clone().unwrap_or_default();
        if let Some(has_run) = exit.has_run() {
            finish_volume_creation(state, draft.as_ref(), has_run);
        }
        terminate_task(state, context, draft, status.state, exit);
        return false;
    }
    if state_changed {
        draft.set_state(status.state, context.now);
    }
    state.put_task(draft);
    state_changed && status.state == TaskState::Running
}
