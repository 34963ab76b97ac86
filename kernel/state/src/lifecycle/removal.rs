//! Stops the tasks of a removed workload.
//!
//! *Flow:* the kernel stops all of them, unless their kind has ordered removal, which the scheduler
//! performs. Such a workload keeps its identity if it is declared again before its last task
//! terminates, so its scheduler knows every task that may still run. *Guarantees:* it launches
//! nothing meanwhile, and no task loses its object without a stop order.

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::task::StopReason;

use super::stop::order_stop;
use super::volumes::orphan_volumes;
use crate::context::Context;
use crate::state::State;
use crate::tasks::TaskRef;

fn live_tasks<'a>(state: &'a State, key: &ObjectKey) -> Vec<TaskRef<'a>> {
    let workload = state.objects.get(key).and_then(|object| object.workload);
    workload.map_or_else(Vec::new, |it| state.live_tasks_of(it).collect())
}

/// Whether an object is removed and its scheduler is responsible for stopping its tasks.
pub fn is_in_ordered_removal(state: &State, key: &ObjectKey) -> bool {
    let is_removed = state.objects.get(key).is_some_and(|it| it.is_removed);
    if !is_removed || !state.has(Feature::OrderedRemoval) {
        return false;
    }
    let framework = state.framework_for(&key.kind, &key.namespace);
    // Removing the framework from git thus stops tasks that its scheduler fails to stop.
    let framework = framework.filter(|framework| !state.is_terminating(&framework.key));
    let kind = framework.and_then(|framework| framework.kind(&key.kind));
    // A scheduler cannot stop tasks that another framework launched.
    let seat = state.seat_of(key);
    let is_in_seat = |task: &TaskRef<'_>| Some(task.seat()) == seat.as_ref();
    kind.is_some_and(|(_, kind)| kind.has_ordered_removal())
        && live_tasks(state, key).iter().all(is_in_seat)
}

/// Stops all tasks of a removed object. It cannot be revived, so its volumes become orphans.
pub(super) fn stop_all_tasks(state: &mut State, context: &Context, key: &ObjectKey) {
    orphan_volumes(state, context, key);
    let tasks: Vec<TaskId> = live_tasks(state, key).iter().map(|it| it.id()).collect();
    for task in tasks {
        order_stop(state, context, task, StopReason::Removed);
    }
}

/// Stops the tasks of removed objects whose framework has changed and no longer removes them in
/// order.
pub(crate) fn finish_unordered_removals(
    state: &mut State,
    context: &Context,
    kinds: &BTreeSet<String>,
) {
    let all = kinds.iter().flat_map(|kind| state.objects_of_kind(kind));
    let left = all.filter(|(key, object)| object.is_removed && !is_in_ordered_removal(state, key));
    let left: Vec<ObjectKey> = left.map(|(key, _)| key.clone()).collect();
    for key in left {
        stop_all_tasks(state, context, &key);
    }
}

/// A stopping task on an unreachable agent that other tasks are waiting for.
pub(crate) fn task_blocking_removal<'a>(state: &'a State, key: &ObjectKey) -> Option<TaskRef<'a>> {
    let tasks = live_tasks(state, key);
    let is_waited_for = tasks.iter().any(|task| task.stop().is_none());
    let is_unreachable = |task: &TaskRef<'_>| {
        let agent = state.agents.get(&task.agent());
        agent.is_some_and(|agent| agent.state == AgentState::Unreachable)
    };
    let mut stopping = tasks.into_iter().filter(|task| task.stop().is_some());
    // If a reachable task is stopping too, the scheduler has moved on.
    stopping.next().filter(|first| {
        is_waited_for && is_unreachable(first) && stopping.all(|task| is_unreachable(&task))
    })
}

/// Frees the name of a removed object, if any. Its last tasks stop under their old workload ID.
pub(super) fn free_name(state: &mut State, context: &Context, key: &ObjectKey) {
    stop_all_tasks(state, context, key);
    state.orphan_tasks(key);
}
