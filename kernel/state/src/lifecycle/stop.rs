//! Orders a task to stop.

use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::task::StopReason;

use crate::context::Context;
use crate::record::{Claim, StopOrder};
use crate::state::State;

/// Orders a task to stop. A task that already has a stop order keeps its first reason. Returns
/// whether the order is new.
pub(crate) fn order_stop(
    state: &mut State,
    context: &Context,
    id: TaskId,
    reason: StopReason,
) -> bool {
    let Some(task) = state.tasks.get(id) else {
        return false;
    };
    if task.state().is_terminal() || task.stop().is_some() {
        return false;
    }
    let mut draft = task.draft();
    draft.set_stop(StopOrder {
        reason,
        by: context.principal.clone(),
    });
    draft.bump_assignment();
    let is_transferred = || {
        let mut all = state.active_transfers();
        // A task that waits for its restore is no longer tied to the volumes.
        let agent = state.agents.get(&task.agent());
        state.has(Feature::DumpLoads) && agent.is_some_and(|it| it.drain.is_none())
            || all.any(|it| {
                state
                    .tasks_of_slots(&it.slots)
                    .iter()
                    .any(|it| it.id() == id)
            })
    };
    let why = match reason {
        StopReason::Replaced => "another task replaces it",
        StopReason::ScaledDown => "its workload was scaled down",
        StopReason::Removed => "its workload was removed",
        StopReason::Unhealthy => "it is unhealthy, or has timed out",
        StopReason::ByHand => "a user requested it",
        StopReason::Drained if state.is_stopped_for_move(task.object()) => {
            "its Environment moves to another cluster"
        }
        StopReason::Drained if is_transferred() => "its volumes are being moved or restored",
        StopReason::Drained => "the drain deadline of its agent has passed",
        StopReason::Preempted if state.claim_on(task).is_some_and(Claim::is_for_quota) => {
            "its namespace or a parent namespace exceeds its quota"
        }
        StopReason::Preempted => "it is preempted by higher-priority tasks",
    };
    let message = format!("{} is stopping: {why}", task.name());
    let event = context.event("TaskStopping", Some(task.object()), message);
    state.push_event(event);
    state.put_task(draft);
    true
}
