//! Bounds the terminated tasks of a workload. A task's log can be requested only while it is
//! retained.
//!
//! *Guarantees:* the newest tasks of each slot are retained, and so are the *referenced* ones:
//! those in the workload's failures, and one task of each outcome for the runs in its history.
//! Successful tasks therefore never evict a failed one. The cost of a call depends on those limits,
//! and not on the size of the workload.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::feature::Feature;
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::task::TaskState;
use kelson_scheduler_api::RETAINED_TERMINATED_PER_SLOT;

use super::failures::failure_of;
use crate::record::{RETAINED_FORGOTTEN, RETAINED_REFUSED_PER_SLOT};
use crate::state::State;
use crate::tasks::{Draft, TaskRef};

/// The default and the maximum of `spec.history`, the number of runs that a workload lists.
const DEFAULT_HISTORY: u64 = 10;
const MAX_HISTORY: u64 = 50;

/// Records that a scheduler has forgotten a terminated task.
pub(crate) fn forget(state: &mut State, mut task: Draft) {
    let workload = task.as_ref().workload();
    task.set_forgotten();
    state.put_task(task);
    trim_forgotten(state, workload);
}

/// Retains the newest terminated tasks of a slot, forgotten or not. An older one that is referenced
/// becomes forgotten, so its scheduler sees it disappear all the same.
pub(super) fn trim_slot(state: &mut State, workload: WorkloadId, slot: u32) {
    let ended = state.ended_tasks_of_slot(workload, slot);
    let (refused, ran) = partition_refused(ended);
    drop_all(state, surplus(refused, RETAINED_REFUSED_PER_SLOT));
    let ran = surplus(ran, RETAINED_TERMINATED_PER_SLOT);
    for id in drop_unreferenced(state, workload, ran) {
        if let Some(task) = state.tasks.get(id).filter(|it| !it.is_forgotten()) {
            let task = task.draft();
            forget(state, task);
        }
    }
}

fn trim_forgotten(state: &mut State, workload: WorkloadId) {
    let (refused, ran) = partition_refused(state.forgotten_tasks_of(workload));
    drop_unreferenced(state, workload, surplus(ran, RETAINED_FORGOTTEN));
    drop_all(state, surplus(refused, RETAINED_FORGOTTEN));
}

/// The tasks that were refused, which have their own limits, and the others.
fn partition_refused<'a>(tasks: impl Iterator<Item = TaskRef<'a>>) -> (Vec<TaskId>, Vec<TaskId>) {
    let (mut refused, mut ran) = (Vec::new(), Vec::new());
    for task in tasks {
        let list = if task.is_refused() {
            &mut refused
        } else {
            &mut ran
        };
        list.push(task.id());
    }
    (refused, ran)
}

/// All but the newest `kept` tasks.
fn surplus(mut tasks: Vec<TaskId>, kept: usize) -> Vec<TaskId> {
    tasks.sort_unstable();
    tasks.truncate(tasks.len().saturating_sub(kept));
    tasks
}

fn drop_all(state: &mut State, tasks: Vec<TaskId>) {
    for id in tasks {
        state.drop_task(id);
    }
}

/// Drops those of the tasks that are not referenced, and returns the others.
fn drop_unreferenced(state: &mut State, workload: WorkloadId, tasks: Vec<TaskId>) -> Vec<TaskId> {
    let referenced = match tasks.is_empty() || !state.has(Feature::TaskReferences) {
        true => BTreeSet::new(),
        false => referenced(state, workload, &tasks),
    };
    let (kept, dropped) = tasks.into_iter().partition(|id| referenced.contains(id));
    drop_all(state, dropped);
    kept
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Succeeded,
    Stopped,
    Failed,
}

/// The referenced tasks among the forgotten ones and `candidates`.
fn referenced(state: &State, workload: WorkloadId, candidates: &[TaskId]) -> BTreeSet<TaskId> {
    let Some(object) = state.object_of(workload) else {
        return BTreeSet::new();
    };
    let candidates = candidates.iter().filter_map(|id| state.tasks.get(*id));
    let mut newest: BTreeMap<Outcome, BTreeMap<u64, TaskRef<'_>>> = BTreeMap::new();
    for task in state.forgotten_tasks_of(workload).chain(candidates) {
        let Some(run) = task.run().filter(|_| !task.is_refused()) else {
            continue;
        };
        let outcome = match failure_of(state, task) {
            Some(_) => Outcome::Failed,
            None if task.state() == TaskState::Finished => Outcome::Succeeded,
            None => Outcome::Stopped,
        };
        let known = newest.entry(outcome).or_default();
        let known = known.entry(run).or_insert(task);
        if task.id() > known.id() {
            *known = task;
        }
    }
    let failures = state.failures_of(object).iter();
    let mut tasks = Vec::from_iter(failures.filter_map(|it| state.tasks.get(it.task)));
    for runs in newest.into_values() {
        let mut runs = Vec::from_iter(runs.into_values());
        if runs.len() > 1 {
            let history = object.spec.pointer("/history").and_then(|it| it.as_u64());
            // One more, for the run in progress.
            let listed = history.unwrap_or(DEFAULT_HISTORY).min(MAX_HISTORY) + 1;
            runs.sort_by_key(|it| Reverse((it.state_since(), it.id())));
            runs.truncate(usize::try_from(listed).unwrap_or(usize::MAX));
        }
        tasks.extend(runs);
    }
    // Without its successor, an old task would pass for the current one of its slot.
    let successors = tasks
        .iter()
        .filter_map(|it| state.newest_of_slot(workload, it.slot()));
    let all = tasks.iter().copied().chain(successors);
    all.map(TaskRef::id).collect()
}
