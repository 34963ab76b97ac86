//! Queries about workloads: desired instances, task templates and retry counts.

use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::task::{ExitCause, StopReason, TaskState};
use kelson_model::template::TaskTemplate;

use super::State;
use crate::object::Object;
use crate::record::BACKOFF_RESET_AFTER;
use crate::tasks::TaskRef;

/// The desired number of tasks, if the object's kind defines one.
pub fn desired_count(state: &State, object: &Object) -> Option<u64> {
    if let Some(scale) = &object.scale {
        return Some(scale.count.into());
    }
    let framework = state.framework_for(&object.key.kind, &object.key.namespace)?;
    let (_, kind) = framework.kind(&object.key.kind)?;
    let count = object.spec.pointer(kind.count.as_ref()?)?;
    count.as_u64()
}

/// The most instances that its specification allows. Only a workload with 1 is a singleton.
pub(super) fn max_count(state: &State, object: &Object) -> Option<u64> {
    let max = object.scale.as_ref().map(|it| it.policy.max.into());
    max.or_else(|| desired_count(state, object))
}

/// Whether only tasks of an object's first template count as instances.
pub(crate) fn counts_first_only(state: &State, object: &Object) -> bool {
    let framework = state.framework_for(&object.key.kind, &object.key.namespace);
    let kind = framework.and_then(|it| it.kind(&object.key.kind));
    kind.is_some_and(|(_, kind)| kind.counts_first_only())
}

/// A task's template, from the newest retained generation that has the same one.
pub(crate) fn template_of(state: &State, task: TaskRef<'_>) -> Option<Arc<TaskTemplate>> {
    find_template(state.object_of(task.workload())?, task).cloned()
}

pub(crate) fn find_template<'a>(
    object: &'a Object,
    task: TaskRef<'_>,
) -> Option<&'a Arc<TaskTemplate>> {
    let place = usize::try_from(task.template()).unwrap_or(usize::MAX);
    let mut newest_first = object.history.iter().rev();
    let same = newest_first
        .find(|generation| generation.template_ids.get(place) == Some(&task.template_id()))?;
    same.templates.get(place)
}

/// The task that a new one follows. A slot may run several templates at once, and the failures of
/// each are counted separately.
pub(crate) fn predecessor(
    state: &State,
    workload: WorkloadId,
    slot: u32,
    template_id: u64,
) -> Option<TaskRef<'_>> {
    let newest = state.newest_of_slot(workload, slot)?;
    if newest.template_id() == template_id || !state.has(Feature::SlotPredecessors) {
        return Some(newest);
    }
    let tasks = || state.resolve_tasks(state.task_index.in_slot(workload, slot));
    let template = tasks()
        .find(|it| it.template_id() == template_id)?
        .template();
    let last = tasks()
        .filter(|it| it.template() == template)
        .max_by_key(|it| it.id());
    // Steps that succeed one after another are not retries.
    last.filter(|it| it.state() != TaskState::Finished)
}

/// The attempt and refusal counts of a slot's next task. The attempt is one more than its
/// predecessor's, unless that stayed healthy or was stopped deliberately. An external signal is not
/// deliberate: being killed repeatedly is as bad as failing. A launch refused for its ports or by
/// its node is not an attempt, and increments the refusal count instead.
pub(crate) fn next_attempt(
    state: &State,
    workload: WorkloadId,
    slot: u32,
    template_id: u64,
) -> (u32, u32) {
    let fails_on = |task: &TaskRef<'_>| {
        task.template_id() == template_id && task.state().is_terminal() && !is_blameless(*task)
    };
    let Some(task) = predecessor(state, workload, slot, template_id).filter(fails_on) else {
        return (1, 0);
    };
    if task.is_refused() {
        return (task.attempts(), task.refusals().saturating_add(1));
    }
    let was_steady = task
        .healthy_since()
        .is_some_and(|since| task.state_since().since(since) >= BACKOFF_RESET_AFTER);
    if was_steady {
        (1, 0)
    } else {
        (task.attempts().saturating_add(1), 0)
    }
}

/// Whether a task terminated without failing: it was stopped deliberately, or its agent died.
fn is_blameless(task: TaskRef<'_>) -> bool {
    let is_planned = task.stop().is_some_and(|stop| match stop.reason {
        StopReason::Replaced
        | StopReason::ScaledDown
        | StopReason::Removed
        | StopReason::ByHand
        | StopReason::Drained
        | StopReason::Preempted => true,
        StopReason::Unhealthy => false,
    });
    let cause = task.exit().and_then(|exit| exit.cause);
    is_planned || cause.is_some_and(ExitCause::is_agent_loss)
}
