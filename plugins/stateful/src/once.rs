//! Tasks that run once, when their member or they themselves leave the manifest and come back.
//!
//! *Guarantees*: on volumes that a member finds, nothing is run once but what is known to be owed
//! there. *Caveats*: what is known goes with the Stateful, and its volumes stay.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ledger::{Member, Record, Stage};
use crate::look::Look;
use crate::spec::{Goal, Stateful, TaskType};

/// Of how many tasks that were removed it is kept where they have run.
const MOST_RETIRED: usize = 16;

/// Slots by the name of a task; a slot says of which group that is.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Once {
    /// It had not succeeded when the member went, which had not served yet.
    owed: BTreeMap<String, BTreeSet<u32>>,
    /// It had succeeded when it was removed. The oldest comes first.
    retired: Vec<(String, BTreeSet<u32>)>,
}

fn run_once(spec: &Stateful, slot: u32) -> impl Iterator<Item = &TaskType> {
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

    /// Notes what is left to do on the volumes of a member that goes.
    pub(crate) fn leave(&mut self, spec: &Stateful, slot: u32, member: &Member) {
        let group = spec.group_of(slot).map_or("", |group| &group.name);
        let mut keepers = spec.tasks_of(group).filter(|task| task.has_volumes());
        let is_wanted = |it: &Record| it.wanted.is_some();
        let has_served = keepers.any(|task| member.tasks.get(&task.name).is_some_and(is_wanted));
        if member.stage == Stage::New && !has_served {
            for task in run_once(spec, slot).filter(|task| !has_run(member, task)) {
                self.owed.entry(task.name.clone()).or_default().insert(slot);
            }
        }
    }

    /// Tells a member that begins what has run on the volumes that it finds.
    pub(crate) fn enter(&mut self, spec: &Stateful, slot: u32, member: &mut Member) {
        let is_owed = |name| self.owed.get(name).is_some_and(|it| it.contains(&slot));
        let has_data = member.has_data;
        for task in run_once(spec, slot).filter(|task| has_data && !is_owed(&task.name)) {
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

impl Look<'_, '_, '_> {
    /// Notes where the tasks have run that a commit removes, and tells the members of those that it
    /// brings back.
    pub(crate) fn carry_once_over(&mut self, before: &Stateful) {
        let (spec, once, members) = (self.spec, &mut self.ledger.once, &mut self.ledger.members);
        let named = |slot: u32, name: &str| run_once(spec, slot).find(|task| task.name == name);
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
        let surplus = once.retired.len().saturating_sub(MOST_RETIRED);
        once.retired.drain(..surplus);
    }
}
