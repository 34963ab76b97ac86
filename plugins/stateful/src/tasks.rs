//! Reconciles each member's tasks with the ledger: decides which stop and which start.

use kelson_sdk::Span;

use crate::launches::{DueTask, address};
use crate::ledger::{Member, StopCause};
use crate::planned_stops::StopReason;
use crate::plans::Role;
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, Group, TaskType};

impl<'l> ReconcilePass<'l, '_, '_> {
    /// Stops the tasks that must stop and returns those to start.
    pub(crate) fn reconcile_tasks(&mut self) -> Vec<DueTask<'l>> {
        let (spec, leaving) = (self.spec, self.leaving());
        let mut due = Vec::new();
        for group in &spec.groups {
            if self.is_in_doubt(&group.name) {
                continue;
            }
            self.migrate_member(group);
            let is_self_electing = spec.is_self_electing(&group.name);
            let is_unconfirmed = self.is_primary_unconfirmed(&group.name);
            let server = self.ledger.primary_server(spec, &group.name);
            let primary = server.filter(|it| it.is_serving()).map(address);
            let members = self.ledger.members.range(spec.all_slots(&group.name));
            for slot in members.map(|(slot, _)| *slot).collect::<Vec<u32>>() {
                let role = self.ledger.role(spec, slot);
                let is_switching_over =
                    role == Some(Role::Primary) && self.is_switching_over(group);
                let is_follower = role == Some(Role::Follower);
                let primary_address = primary.as_deref().filter(|_| is_follower);
                let mut held_back = self.held_back(group, slot);
                let server = spec.server(&group.name).map(|it| &it.name);
                let may_stop =
                    self.prepare_stop(group, slot, server.is_some_and(|it| held_back.contains(it)));
                held_back.extend(server.filter(|_| !may_stop).cloned());
                self.mark_stale_tasks(group, slot, primary_address, &held_back);
                due.extend(self.due_hook(group, slot));
                let Some(member) = self.ledger.members.get_mut(&slot) else {
                    continue;
                };
                // A start costs a follower its eligibility, which it needs if the primary is dead.
                let lacks_primary = primary.is_none() || is_unconfirmed && member.is_in_sync;
                if may_stop && member.pending_restart.take().is_some() {
                    member.stop_all(StopCause::Replaced);
                }
                if may_stop && leaving == Some(slot) {
                    member.stop_all(StopCause::Unwanted);
                } else if member.hold.is_some() || is_switching_over {
                    if may_stop {
                        member.stop_all(StopCause::Replaced);
                    }
                } else if is_follower && !is_self_electing && lacks_primary {
                    let wait = self.waits.entry(slot);
                    wait.or_insert_with(|| "its primary".to_owned());
                } else if !self.untracked.contains(&slot) {
                    due.extend(self.due_tasks(group, slot));
                }
            }
        }
        for launched in self.ledger.members.values().flat_map(Member::launched) {
            let both = launched.task.zip(launched.ending);
            if let Some((task, ending)) = both.filter(|_| launched.seen.is_live) {
                self.work.kill(task, ending.into());
            }
        }
        due
    }

    /// Stops a member without volumes that must leave its node, provided that its whole group is
    /// up.
    fn migrate_member(&mut self, group: &Group) {
        let slots = self.spec.slots(&group.name);
        let members = &self.ledger.members;
        if self.spec.volumes(&group.name).is_empty()
            && members.range(slots.clone()).all(|(_, it)| it.is_up())
        {
            let mut members = members.range(slots);
            let first = members.find(|(_, member)| member.launched().any(|it| it.seen.has_to_move));
            if let Some(slot) = first.map(|(slot, _)| *slot)
                && self.may_move(group, slot)
                && let Some(member) = self.ledger.members.get_mut(&slot)
            {
                member.pending_restart = Some(StopReason::Drain);
            }
        }
    }

    /// Marks a member's tasks that must stop. `primary_address` is set for a follower with a
    /// working primary.
    fn mark_stale_tasks(
        &mut self,
        group: &Group,
        slot: u32,
        primary_address: Option<&str>,
        held_back: &[String],
    ) {
        let (spec, generation) = (self.spec, self.ledger.generation);
        let epoch = self.ledger.epoch(&group.name);
        let is_self_electing = spec.is_self_electing(&group.name);
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return;
        };
        let step = member.step.as_ref();
        let current = step.and_then(|step| step.task(spec, self.plans));
        let lends_volumes = current.is_some_and(TaskType::borrows_volumes);
        // The kernel would take a hook, as the slot's newest task, for the one to be replaced.
        let is_node_unavailable =
            self.volume_nodes.get(&slot) == Some(&None) && !member.launched().any(|it| it.is_hook);
        member.tasks.retain(|name, record| {
            let Some(task) = spec.task(&group.name, name) else {
                let launched = record.launched.as_mut();
                return launched
                    .map(|it| it.request_stop(StopCause::Unwanted))
                    .is_some();
            };
            let content = task.listed.content;
            if let Some(wanted) = record.wanted.as_mut().filter(|it| it.content == content) {
                // The kernel retains only the last few generations.
                wanted.generation = generation;
            }
            let Some(launched) = &mut record.launched else {
                return true;
            };
            let has_stale_primary = primary_address
                .is_some_and(|primary| primary != launched.follows)
                && !(is_self_electing && launched.follows.is_empty());
            let is_outdated =
                launched.version.content != record.wanted.map_or(content, |it| it.content);
            if launched.is_hook {
                if is_outdated || member.hook.as_ref().is_none_or(|it| it.task != *name) {
                    launched.request_stop(StopCause::Replaced);
                }
            } else if launched.epoch != epoch || has_stale_primary {
                launched.request_stop(StopCause::Replaced);
            } else if task.goal != Goal::Running {
                if is_outdated || step.is_none_or(|step| step.awaited.as_ref() != Some(name)) {
                    launched.request_stop(StopCause::Replaced);
                }
            } else if is_outdated || lends_volumes && task.has_volumes() {
                if is_node_unavailable && launched.is_serving() {
                    self.unplaceable.insert(slot);
                } else if !held_back.contains(name) {
                    launched.request_stop(StopCause::Replaced);
                }
            }
            true
        });
    }

    /// The tasks of a member that are to start now.
    fn due_tasks(&mut self, group: &'l Group, slot: u32) -> Vec<DueTask<'l>> {
        let spec = self.spec;
        let Some(member) = self.ledger.members.get(&slot) else {
            return Vec::new();
        };
        let step = member.step.as_ref();
        let current = step.and_then(|step| step.task(spec, self.plans));
        // A new primary does not serve until its promotion tasks have run.
        let later = step.and_then(|step| {
            let phase = step.phase(self.plans).filter(|phase| phase.promote)?;
            phase.tasks.get(step.next + 1..)
        });
        let is_launched = |task: &TaskType| {
            let record = member.tasks.get(&task.name);
            record.is_some_and(|it| it.launched.is_some())
        };
        let mut tasks = spec.tasks_of(&group.name);
        let are_volumes_taken = tasks.any(|task| task.has_volumes() && is_launched(task));
        let lends_volumes = current.is_some_and(TaskType::borrows_volumes);
        let running_on = member.launched().find_map(|it| it.seen.agent);
        let volume_node = self.volume_nodes.get(&slot).copied();
        let agent = running_on.or(volume_node.flatten());
        let mut due = Vec::new();
        for task in spec.tasks_of(&group.name) {
            let Some(record) = member.tasks.get(&task.name) else {
                continue;
            };
            let is_wanted = match task.goal {
                Goal::Running => {
                    record.wanted.is_some()
                        && !(lends_volumes && task.has_volumes())
                        && !later.is_some_and(|later| later.contains(&task.name))
                }
                Goal::Finish | Goal::Once => current.is_some_and(|it| it.name == task.name),
            };
            if !is_wanted || is_launched(task) || are_volumes_taken && task.has_volumes() {
                continue;
            }
            let content = record.wanted.map_or(task.listed.content, |it| it.content);
            if let Some(failed) = record.failed.as_ref().filter(|it| it.content == content) {
                let pause = Span(spec.restart.backoff.pause(failed.times));
                if !self.work.has_passed(pause, failed.at) {
                    continue;
                }
            }
            if agent.is_none() && volume_node.is_some() {
                self.waits.insert(slot, "its volumes".to_owned());
                break;
            }
            due.push(DueTask {
                slot,
                task,
                generation: record.wanted.map(|it| it.generation),
                agent,
            });
            // The first task decides the node for the others.
            if agent.is_none() {
                break;
            }
        }
        due
    }
}
