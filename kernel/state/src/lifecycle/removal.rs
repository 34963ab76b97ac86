//! Removal: who ends the tasks of a workload that no manifest wants any more.
//!
//! *Flow:* the kernel asks all of them to end, unless their kind leaves that to its scheduler. Such
//! a workload stays the same one where it is wanted again before its last task has ended, so its
//! scheduler knows of all that may still run. *Guarantees:* it launches nothing meanwhile, and no
//! task loses its object without being asked to end.

use std::collections::BTreeSet;

use kelson_model::agent::AgentState;
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::task::StopReason;

use super::stop::order_stop;
use super::volumes::orphan_volumes;
use crate::context::Context;
use crate::state::State;
use crate::tasks::TaskRef;

/// Since which cluster version a kind may ask for that: all members have to decide alike.
const ORDERED_SINCE: u32 = 2;

fn live_tasks<'a>(state: &'a State, key: &ObjectKey) -> Vec<TaskRef<'a>> {
    let workload = state.objects.get(key).and_then(|object| object.workload);
    workload.map_or_else(Vec::new, |it| state.live_tasks_of(it).collect())
}

/// Whether an object is removed, and its tasks are its scheduler's to end.
pub fn goes_in_order(state: &State, key: &ObjectKey) -> bool {
    let is_removed = state.objects.get(key).is_some_and(|it| it.is_removed);
    if !is_removed || state.cluster_version < ORDERED_SINCE {
        return false;
    }
    let framework = state.framework_for(&key.kind, &key.namespace);
    // So git can take its tasks from one that does not end them.
    let framework = framework.filter(|framework| !state.is_leaving(&framework.key));
    let kind = framework.and_then(|framework| framework.kind(&key.kind));
    // No scheduler can end what another framework has launched.
    let seat = state.seat_of(key);
    let is_its = |task: &TaskRef<'_>| Some(task.seat()) == seat.as_ref();
    kind.is_some_and(|(_, kind)| kind.has_ordered_removal())
        && live_tasks(state, key).iter().all(is_its)
}

/// Asks all tasks of a removed object to end. It cannot come back, so its volumes are orphans.
pub(super) fn end_at_once(state: &mut State, context: &Context, key: &ObjectKey) {
    orphan_volumes(state, context, key);
    let tasks: Vec<TaskId> = live_tasks(state, key).iter().map(|it| it.id()).collect();
    for task in tasks {
        order_stop(state, context, task, StopReason::Removed);
    }
}

/// Ends what was going in order under a framework that has changed, and sees to that no more.
pub(crate) fn end_unordered(state: &mut State, context: &Context, kinds: &BTreeSet<String>) {
    let all = kinds.iter().flat_map(|kind| state.objects_of_kind(kind));
    let left = all.filter(|(key, object)| object.is_removed && !goes_in_order(state, key));
    let left: Vec<ObjectKey> = left.map(|(key, _)| key.clone()).collect();
    for key in left {
        end_at_once(state, context, &key);
    }
}

/// A task that is asked to end and cannot be reached, where others wait behind it.
pub(crate) fn holding_up<'a>(state: &'a State, key: &ObjectKey) -> Option<TaskRef<'a>> {
    let tasks = live_tasks(state, key);
    let is_waited_for = tasks.iter().any(|task| task.stop().is_none());
    let is_away = |task: &TaskRef<'_>| {
        let agent = state.agents.get(&task.agent());
        agent.is_some_and(|agent| agent.state == AgentState::Unreachable)
    };
    let mut asked = tasks.into_iter().filter(|task| task.stop().is_some());
    // Where another one is ending, its scheduler has gone on.
    asked
        .next()
        .filter(|first| is_waited_for && is_away(first) && asked.all(|task| is_away(&task)))
}

/// Takes the name from a removed object, where there is one. Its last tasks end under their old
/// number.
pub(super) fn free_name(state: &mut State, context: &Context, key: &ObjectKey) {
    end_at_once(state, context, key);
    state.orphan_tasks(key);
}
