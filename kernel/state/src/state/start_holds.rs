//! Keeps a restored cluster from starting a task whose successor in the old cluster may still run.
//!
//! *Flow*: sessions withhold the run order of a held task. The entry that ends the hold assigns the
//! task again, so that its agent gets the order from whichever member it is attached to.
//! Agents that joined after the snapshot are covered by `restored_singletons.rs`.

use std::collections::BTreeSet;

use imbl::ordmap::DiffItem;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::task::TaskState;
use kelson_model::view::Explanation;

use super::State;
use super::workloads::max_count;
use crate::object::Object;
use crate::record::UnknownTask;
use crate::tasks::{Draft, TaskRef};

/// Why a task must not be started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartHold {
    /// This unmanaged task runs in its place.
    Unmanaged(AgentId, TaskId),
    /// This agent has not reported its tasks yet.
    Awaited(AgentId),
    /// Its workload may run on an agent that the snapshot lacks.
    Unaccounted,
}

/// Parses the name that agents report: `web.2 of Service shop/web`.
pub(crate) fn parse_task_name(task: &UnknownTask) -> Option<(ObjectKey, u32)> {
    let (name, object) = task.name.split_once(" of ")?;
    let (kind, path) = object.split_once(' ')?;
    let (namespace, workload) = path.rsplit_once('/')?;
    let key = ObjectKey::new(kind, namespace.parse().ok()?, workload);
    Some((key, name.rsplit_once('.')?.1.parse().ok()?))
}

impl State {
    fn may_hold_starts(&self) -> bool {
        let is_recovering = !self.unknown_tasks.is_empty()
            || !self.unaccounted.is_empty()
            || !self.directory.awaited().is_empty();
        is_recovering && self.has(Feature::StartHolds)
    }

    /// Why a task must not be started. If it already runs, it continues.
    pub fn start_hold(&self, task: TaskRef<'_>) -> Option<StartHold> {
        if !self.may_hold_starts() {
            return None;
        }
        let object = self.object_of(task.workload())?;
        // These tasks never move, and an agent detects its own duplicates.
        if self
            .template_reader(&object.key)
            .kind
            .is_some_and(|it| it.is_per_agent())
        {
            return None;
        }
        // In other workloads, a task in any slot may be an overlapping run or a second primary.
        let is_replicated = max_count(self, object).is_some_and(|it| it > 1);
        let is_duplicate = |other: &UnknownTask| {
            other.name.ends_with(&object.key.name)
                && parse_task_name(other).is_some_and(|(key, slot)| {
                    key == object.key && (slot == task.slot() || !is_replicated)
                })
        };
        let unmanaged = self.unknown_tasks.iter().find_map(|(agent, tasks)| {
            let (id, _) = tasks.iter().find(|(_, other)| is_duplicate(other))?;
            Some(StartHold::Unmanaged(*agent, *id))
        });
        // A replicated workload is better off with a surplus task than with none.
        if is_replicated {
            return unmanaged;
        }
        let awaited = self.directory.awaited().get_min().copied();
        let is_unaccounted = self.unaccounted.contains_key(&task.workload());
        unmanaged
            .or(awaited.map(StartHold::Awaited))
            .or(is_unaccounted.then_some(StartHold::Unaccounted))
    }

    /// Whether the slots of a workload have their own data and are not interchangeable.
    pub(super) fn has_roles(&self, object: &Object) -> bool {
        let generation = object.generation_of(object.generation);
        max_count(self, object).is_none()
            && generation.is_some_and(|it| it.templates.iter().any(|it| !it.volumes.is_empty()))
    }

    /// Explains the first task that a restored cluster does not start yet.
    pub fn explain_start_hold(&self, object: &Object) -> Option<Explanation> {
        let tasks = self.live_tasks_of(object.workload.filter(|_| self.may_hold_starts())?);
        let mut waiting = tasks.filter(|it| it.state() == TaskState::Staging);
        let (hold, name) = waiting.find_map(|it| Some((self.start_hold(it)?, it.name())))?;
        let why = match hold {
            StartHold::Unmanaged(agent, task) => format!(
                "unmanaged task {task} runs in its place on {agent}; `kelson stop {task}` lets it start"
            ),
            StartHold::Awaited(agent) => format!(
                "{agent} may still run it for the old members; let every agent return (to a new cluster, with --take-over), then run `kelson agents gone {agent}` if that node is down"
            ),
            StartHold::Unaccounted => "it may still run on an agent that the recovered state lacks; let every agent return (to a new cluster, with --take-over), then run `kelson snapshot finish`".to_owned(),
        };
        Some(Explanation {
            reason: "PossibleDuplicate".to_owned(),
            message: format!("{name} waits: {why}"),
        })
    }

    /// The live tasks that were held in `before` and no longer are.
    pub(super) fn tasks_released_from_holds(&self, before: &Self) -> Vec<Draft> {
        if !before.may_hold_starts() {
            return Vec::new();
        }
        let was_held = |id| {
            before
                .tasks
                .get(id)
                .and_then(|it| before.start_hold(it))
                .is_some()
        };
        let workloads = self.workloads_with_changed_holds(before).into_iter();
        let tasks = workloads.flat_map(|it| self.live_tasks_of(it));
        let released = tasks.filter(|it| was_held(it.id()) && self.start_hold(*it).is_none());
        released.map(TaskRef::draft).collect()
    }

    /// The workloads for which an input of [`Self::start_hold`] has changed.
    fn workloads_with_changed_holds(&self, before: &Self) -> BTreeSet<WorkloadId> {
        let is_waiting = |state: &Self| !state.directory.awaited().is_empty();
        if is_waiting(before) != is_waiting(self) || before.frameworks != self.frameworks {
            return self.workloads.keys().copied().collect();
        }
        let mut changed = BTreeSet::new();
        for item in before.unaccounted.diff(&self.unaccounted) {
            if let DiffItem::Remove(workload, _) = item {
                changed.insert(*workload);
            }
        }
        for item in before.objects.diff(&self.objects) {
            changed.extend(match item {
                DiffItem::Update { old, new } if old.1.generation == new.1.generation => None,
                DiffItem::Update { old: (_, it), .. } | DiffItem::Remove(_, it) => it.workload,
                DiffItem::Add(..) => None,
            });
        }
        for item in before.unknown_tasks.diff(&self.unknown_tasks) {
            if let DiffItem::Update {
                old: (_, tasks), ..
            }
            | DiffItem::Remove(_, tasks) = item
            {
                let places = tasks.values().filter_map(parse_task_name);
                changed.extend(places.filter_map(|(key, _)| self.objects.get(&key)?.workload));
            }
        }
        changed
    }
}
