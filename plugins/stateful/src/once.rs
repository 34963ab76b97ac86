//! Tracks `once` tasks when they or their members leave the manifest and return.
//!
//! *Guarantees*: on existing volumes, a `once` task runs only if it is known to be pending there.
//! *Caveats*: this state is deleted with the Stateful, but its volumes remain.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ledger::{Member, Stage, TaskRecord};
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, Stateful, TaskType};

/// Maximum removed tasks whose completions are remembered.
const MAX_RETIRED: usize = 16;

/// Slots by task name. A slot implies its group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Once {
    /// Tasks that were still pending when their member was removed before it had served.
    owed: BTreeMap<String, BTreeSet<u32>>,
    /// Removed tasks and where they had succeeded, oldest first.
    retired: Vec<(String, BTreeSet<u32>)>,
}

fn once_tasks(spec: &Stateful, slot: u32) -> impl Iterator<Item = &TaskType> {
    let group = spec.group_of(slot).map_or("", |group| &group.name);
    spec.tasks_of(group).filter(|task| task.goal == Goal::Once)
}

fn has_run(member: &Member, task: &TaskType) -> bool {
    let record = member.tasks.get(&task.name);
    record.is_some_and(|it| it.has_reached(task))
}

impl Once {
    pub(crate) fn is_empty(&self) -> bool {
        self.owed.is_empty() && self.retired.is_empty()
    }

    /// Records the tasks that are still pending on a departing member's volumes.
    pub(crate) fn leave(&mut self, spec: &Stateful, slot: u32, member: &Member) {
        let group = spec.group_of(slot).map_or("", |group| &group.name);
        let mut volume_tasks = spec.tasks_of(group).filter(|task| task.has_volumes());
        let is_wanted = |it: &TaskRecord| it.wanted.is_some();
        let has_served =
            volume_tasks.any(|task| member.tasks.get(&task.name).is_some_and(is_wanted));
        if member.stage == Stage::New && !has_served {
            for task in once_tasks(spec, slot).filter(|task| !has_run(member, task)) {
                self.owed.entry(task.name.clone()).or_default().insert(slot);
            }
        }
    }

    /// Marks the tasks that have already run on a new member's existing volumes.
    pub(crate) fn enter(&mut self, spec: &Stateful, slot: u32, member: &mut Member) {
        let is_pending = |name| self.owed.get(name).is_some_and(|it| it.contains(&slot));
        let has_data = member.has_data;
        for task in once_tasks(spec, slot).filter(|task| has_data && !is_pending(&task.name)) {
            let record = member.tasks.entry(task.name.clone()).or_default();
            record.reached = Some(task.listed.content);
        }
        let keep_others = |slots: &mut BTreeSet<u32>| {
            slots.remove(&slot);
            !slots.is_empty()
        };
        self.owed.retain(|_, slots| keep_others(slots));
        if !has_data {
            self.retired.retain_mut(|(_, slots)| keep_others(slots));
        }
    }
}

impl ReconcilePass<'_, '_, '_> {
    /// Remembers the completions of tasks that a commit removes, and restores those of tasks that
    /// it adds back.
    pub(crate) fn carry_once_over(&mut self, before: &Stateful) {
        let (spec, once, members) = (self.spec, &mut self.ledger.once, &mut self.ledger.members);
        let named = |slot: u32, name: &str| once_tasks(spec, slot).find(|task| task.name == name);
        once.owed.retain(|name, slots| {
            slots.retain(|slot| named(*slot, name).is_some());
            !slots.is_empty()
        });
        once.retired.retain_mut(|(name, slots)| {
            slots.retain(|slot| {
                let task = named(*slot, name);
                if let Some((task, member)) = task.zip(members.get_mut(slot)) {
                    let record = member.tasks.entry(name.clone()).or_default();
                    record.reached = Some(task.listed.content);
                }
                task.is_none()
            });
            !slots.is_empty()
        });
        let is_removed = |task: &&TaskType| spec.task(&task.group, &task.name).is_none();
        let removed = before.tasks.iter().filter(is_removed);
        for task in removed.filter(|task| task.goal == Goal::Once) {
            let all = members.range(spec.all_slots(&task.group));
            let done = all.filter(|(_, member)| has_run(member, task));
            let slots: BTreeSet<u32> = done.map(|(slot, _)| *slot).collect();
            if !slots.is_empty() {
                once.retired.push((task.name.clone(), slots));
            }
        }
        let surplus = once.retired.len().saturating_sub(MAX_RETIRED);
        once.retired.drain(..surplus);
    }
}
