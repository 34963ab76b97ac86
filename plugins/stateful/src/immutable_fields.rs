//! Validates a change of specification and activates the new generation.

use kelson_sdk::{Problem, field};

use crate::ledger::{Ledger, RunState, TaskRecord, Version};
use crate::plans::{DEPLOY, RECOVER, UPDATE};
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, Group, Stateful, TaskType};

/// Why the members cannot move from one specification to another.
pub(crate) fn refusal(old: &Stateful, new: &Stateful, ledger: &Ledger) -> Option<String> {
    if let Some(problem) = problem(old, new) {
        return Some(problem.message);
    }
    new.groups.iter().find_map(|group| {
        let lead = ledger.leads.get(&group.name)?;
        let is_self_electing = new.is_self_electing(&group.name);
        if lead.has_elected && !is_self_electing && old.slots(&group.name).len() > 1 {
            return Some(format!("two elections would compete: scale {} down to one member before you remove its `roleCheck`", group.name));
        }
        let is_successor = |(slot, it): (&u32, &crate::ledger::Member)| it.is_in_sync && new.slots(&group.name).contains(slot);
        let can_switch = group.switchover().is_some() && lead.has_elected && ledger.members.iter().any(is_successor);
        let primary = lead.primary.filter(|_| !can_switch);
        let member = old.member(primary.filter(|slot| group.count > 0 && !new.wants(*slot))?);
        Some(format!(
            "{member} is the primary, and cannot be removed before another is promoted"
        ))
    })
}

/// The part of that check that needs only the two specifications.
pub(crate) fn problem(old: &Stateful, new: &Stateful) -> Option<Problem> {
    for (place, group) in old.groups.iter().enumerate() {
        let name = &group.name;
        let Some(next) = new.groups.get(place).filter(|it| it.name == *name) else {
            let why = format!(
                "group {name} cannot be renamed, moved or removed, because its position \
                 determines which volumes it owns; set its count to 0 instead"
            );
            return Some(Problem::new(field!(groups), why));
        };
        if next.primary.is_some() != group.primary.is_some() {
            let why = format!("`primary` cannot be added to or removed from group {name}");
            return Some(Problem::new(field!(groups[place]), why));
        }
        if let Some(why) = check_count(group, next.count) {
            return Some(Problem::new(field!(groups[place].count), why));
        }
        if new.volumes(name) != old.volumes(name) {
            let why = format!(
                "the volumes of group {name} cannot be renamed: the new volumes would be empty"
            );
            return Some(Problem::new(field!(tasks), why));
        }
    }
    let why = old.tasks.iter().find_map(|task| check_task(task, new))?;
    Some(Problem::new(field!(tasks), why))
}

/// The old group's limits apply, so that one commit cannot both remove a limit and exceed it.
fn check_count(old: &Group, count: u32) -> Option<String> {
    let (name, before) = (&old.name, old.count);
    if old.fixed_count == Some(true) && count != before {
        return Some(format!(
            "group {name} has `fixedCount`, so its count cannot change from {before} to {count}"
        ));
    }
    let minimum = old.min_count.filter(|it| count < before && count < *it)?;
    Some(format!(
        "group {name} has `minCount: {minimum}`, so it cannot scale down from {before} to {count}"
    ))
}

fn check_task(old: &TaskType, new: &Stateful) -> Option<String> {
    let what = match new.task(&old.group, &old.name) {
        Some(next) if next.goal != old.goal => "cannot change its goal",
        Some(next) if next.has_volumes() != old.has_volumes() => "cannot gain or lose volumes",
        None if old.goal == Goal::Running && old.has_volumes() => {
            "has the volumes, and cannot be renamed or removed"
        }
        Some(_) | None => return None,
    };
    Some(format!("task {} of group {} {what}", old.name, old.group))
}

impl ReconcilePass<'_, '_, '_> {
    /// Activates a generation and restarts the plans that roll it out.
    pub(crate) fn accept(&mut self, generation: u64) {
        let (ledger, plans) = (&mut self.ledger, self.plans);
        let is_first = std::mem::replace(&mut ledger.generation, generation) == 0;
        // The kernel retains the good generation, however many later ones are rejected.
        let workload = self.work.row.id;
        self.work.turn.set_good_generation(workload, generation);
        ledger.searches.clear();
        let plan = |name: &str| plans.iter().find(|plan| plan.name == name);
        ledger.runs.retain(|name, _| plan(name).is_some());
        for (name, run) in &mut ledger.runs {
            if run.is_in_progress() && [DEPLOY, RECOVER].contains(&name.as_str()) {
                run.reset_to(RunState::UnderWay);
            }
            let is_there = |phase: &str| plan(name).is_some_and(|it| it.phase(phase).is_some());
            run.phases.retain(|phase, _| is_there(phase));
        }
        if !is_first {
            ledger.run(UPDATE).reset_to(RunState::UnderWay);
        }
        for member in ledger.members.values_mut() {
            member.left_out = None;
            member
                .tasks
                .values_mut()
                .for_each(TaskRecord::cancel_pending_update);
            member.step = member.step.take().and_then(|mut step| {
                if plan(&step.plan)?.renews(step.phase(plans)?) {
                    // Do not interrupt a task that is running to completion.
                    let awaited = member.tasks.get(step.awaited.as_ref()?)?;
                    awaited.launched.as_ref()?;
                    step.next = 0;
                }
                Some(step)
            });
        }
    }

    /// Gives the active version to a failing server that is being promoted. No update reaches it,
    /// and its version may be the cause. Call this after the task rows are read.
    pub(crate) fn renew_promoted(&mut self) {
        let (generation, plans) = (self.ledger.generation, self.plans);
        for (slot, member) in &mut self.ledger.members {
            let phase = member.step.as_ref().and_then(|step| step.phase(plans));
            let server = self
                .spec
                .group_of(*slot)
                .and_then(|it| self.spec.server(&it.name));
            if let Some(server) = server.filter(|_| phase.is_some_and(|it| it.promote))
                && let Some(record) = member.tasks.get_mut(&server.name)
                && !record.launched.as_ref().is_some_and(|it| it.is_serving())
                && record
                    .wanted
                    .is_some_and(|it| it.content != server.listed.content)
            {
                let content = server.listed.content;
                record.wanted = Some(Version {
                    generation,
                    content,
                });
                record.reached = None;
            }
        }
    }
}
