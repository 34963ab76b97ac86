//! Moves tasks to a terminal state.

use std::sync::Arc;

use kelson_model::drift::{DriftItem, DriftState, Plane};
use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::task::{Exit, TaskState};

use super::failures::{evidence, failure_of};
use super::task_retention::trim_slot;
use super::volumes::orphan_volumes;
use crate::context::Context;
use crate::record::EventClass;
use crate::state::State;
use crate::tasks::Draft;

/// Terminates a task and releases its resources. If it was the last task of a removed workload,
/// deletes the workload.
pub(crate) fn terminate_task(
    state: &mut State,
    context: &Context,
    mut draft: Draft,
    end: TaskState,
    exit: Exit,
) {
    draft.set_state(end, context.now);
    draft.set_ready(false);
    draft.bump_assignment();
    let name = draft.as_ref().name();
    let message = format!("{name} {}: {}", describe_state(end), exit.reason);
    draft.set_exit(exit, state.has(Feature::TaskReferences));
    let task = draft.as_ref();
    state.release_resources(task);
    state.release_address(task.id());
    if let Some(exit) = task.exit().filter(|_| task.is_refused()) {
        state.record_refusal(task, exit, context.now);
    }
    // Consecutive refused attempts produce only one event.
    if !(task.is_refused() && task.refusals() > 0) {
        let event = context.event("TaskEnded", Some(task.object()), message);
        match failure_of(state, task).zip(task.exit()) {
            Some((cause, exit)) => {
                let failure = evidence(state, context, task, cause, Some(exit), &exit.reason);
                state.track_crash(context, &failure);
                state.push_failure(task.workload(), failure);
                state.push_event_as(EventClass::Failure, event);
            }
            None => state.push_event(event),
        }
    }
    let (id, workload, slot) = (task.id(), task.workload(), task.slot());
    state.put_task(draft);
    close_task_drift(state, context, id);
    state.clear_mailbox(id);
    // Look up by workload ID, because a re-created object has the same key but a new workload.
    let owner = state
        .object_of(workload)
        .map(|object| (object.is_removed, object.key.clone()));
    if owner.is_none() {
        // Another object has its name now, and may be waiting for its volumes.
        let key = state.tasks.get(id).map(|task| task.object().clone());
        if let Some(key) = key.filter(|key| state.volumes_of(key).next().is_some()) {
            state.resend_to_scheduler(&key);
        }
    }
    let is_over = owner.as_ref().is_none_or(|(is_removed, _)| *is_removed);
    if is_over && state.counts_of(workload).live == 0 {
        match owner {
            Some((_, key)) => {
                orphan_volumes(state, context, &key);
                state.drop_object(&key);
            }
            None => state.drop_tasks_of(workload),
        }
    } else {
        trim_slot(state, workload, slot);
    }
}

/// Closes the agent drift of a terminated task, which no longer runs.
fn close_task_drift(state: &mut State, context: &Context, task: TaskId) {
    if !state.is_drifting(task) {
        return;
    }
    let is_about = |item: &DriftItem| {
        item.plane == Plane::Agent && item.state == DriftState::Open && item.task == Some(task)
    };
    let mut items: Vec<Arc<DriftItem>> = state.drift.iter().cloned().collect();
    for item in items.iter_mut().filter(|item| is_about(item)) {
        let item = Arc::make_mut(item);
        item.state = DriftState::Healed;
        item.healed_at = Some(context.wall);
    }
    state.put_drift(items);
}

fn describe_state(state: TaskState) -> &'static str {
    match state {
        TaskState::Finished => "finished",
        TaskState::Failed => "failed",
        TaskState::Killed => "was stopped",
        TaskState::Lost => "is lost",
        TaskState::Staging | TaskState::Starting | TaskState::Running | TaskState::Stopping => {
            "goes on"
        }
    }
}
