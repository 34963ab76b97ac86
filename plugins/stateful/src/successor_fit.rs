//! Keeps a working task running while its successor cannot be placed.

use kelson_sdk::{Fit, Successors};

use crate::ledger::{Member, TaskRecord};
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, Group};

impl ReconcilePass<'_, '_, '_> {
    /// Returns the names of a member's outdated tasks that must not stop yet.
    pub(crate) fn held_back(&mut self, group: &Group, slot: u32) -> Vec<String> {
        let mut held = Vec::new();
        let tasks = self.spec.tasks.iter().zip(0..);
        for (task, template) in tasks.filter(|(it, _)| it.group == group.name) {
            let Some(member) = self.ledger.members.get(&slot) else {
                break;
            };
            let record = member.tasks.get(&task.name);
            let versions = record.and_then(|it| it.launched.as_ref().zip(it.wanted));
            let Some((launched, wanted)) = versions.filter(|(launched, wanted)| {
                launched.is_serving() && launched.version.content != wanted.content
            }) else {
                continue;
            };
            let is_pinned = self.volume_nodes.contains_key(&slot) || member.launched().count() > 1;
            // A superseded version is never worth a restart, and a hook distorts the estimate.
            if wanted.content != task.listed.content
                || member.launched().any(|it| it.is_hook)
                || !self.may_stop(slot, launched.task, vec![template], is_pinned)
            {
                held.push(task.name.clone());
            }
        }
        held
    }

    /// Whether another agent could take each long-running task of a member.
    pub(crate) fn may_move(&mut self, group: &Group, slot: u32) -> bool {
        let Some(member) = self.ledger.members.get(&slot) else {
            return false;
        };
        let tasks = self.spec.tasks.iter().zip(0..).filter(|(it, _)| {
            it.group == group.name
                && it.goal == Goal::Running
                && member.tasks.contains_key(&it.name)
        });
        let templates = tasks.map(|(_, template)| template).collect();
        let leaving = member.launched().find(|it| it.seen.has_to_move);
        self.may_stop(slot, leaving.and_then(|it| it.task), templates, false)
    }

    fn may_stop(
        &mut self,
        slot: u32,
        task: Option<u64>,
        templates: Vec<u32>,
        is_pinned: bool,
    ) -> bool {
        let Some(task) = task.and_then(|id| self.work.cluster.task(id)) else {
            return true;
        };
        let generation = self.ledger.generation;
        let successors = self.successors.entry(templates);
        let successors =
            successors.or_insert_with_key(|it| Successors::new(generation, it.clone()));
        let fit = match is_pinned {
            true => successors.in_place(self.work, task),
            false => successors.anywhere(self.work, task),
        };
        if fit == Fit::Nowhere {
            self.unplaceable.insert(slot);
            self.work.wake_at(Successors::retry_at(self.work.turn.now));
        }
        fit == Fit::Always
            || fit == Fit::Alone && !self.ledger.members.values().any(is_between_tasks)
    }
}

/// Whether a member's step has stopped a task whose successor is not launched yet.
fn is_between_tasks(member: &Member) -> bool {
    let is_pending = |record: &TaskRecord| match &record.launched {
        Some(launched) => launched.ending.is_some(),
        None => record.wanted.is_some() && record.failed.is_none(),
    };
    let is_updated = member
        .step
        .as_ref()
        .is_some_and(|it| it.plan == crate::plans::UPDATE);
    is_updated && member.tasks.values().any(is_pending)
}
