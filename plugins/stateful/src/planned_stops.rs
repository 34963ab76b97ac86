//! Runs a group's hooks before a member's server stops.
//!
//! *Guarantees*: the server keeps running until they have succeeded. *Caveats*: the kernel's own
//! stops, such as the one at a drain's deadline, do not wait for them.

use kelson_sdk::Span;
use serde::{Deserialize, Serialize};

use crate::launches::DueTask;
use crate::ledger::{Hold, StopCause};
use crate::plans::{Role, UPDATE};
use crate::reconcile::ReconcilePass;
use crate::spec::{Group, TaskType};

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum StopReason {
    ScaleDown,
    Suspend,
    Replace,
    Restart,
    Update,
    Drain,
    /// This scheduler promotes another member.
    Promote,
}

/// A `finish` task that a member runs outside any plan.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hook {
    pub(crate) task: String,
    /// `None` for a switchover to this member.
    pub(crate) reason: Option<StopReason>,
    /// The result of its last attempt.
    pub(crate) has_succeeded: Option<bool>,
}

impl Hook {
    pub(crate) fn new(task: &str, reason: Option<StopReason>) -> Self {
        Self {
            task: task.to_owned(),
            reason,
            has_succeeded: None,
        }
    }
}

impl<'l> ReconcilePass<'l, '_, '_> {
    /// Why a member's server is about to stop.
    pub(crate) fn stop_reason(&self, group: &Group, slot: u32) -> Option<StopReason> {
        let member = self.ledger.members.get(&slot)?;
        match member.hold {
            _ if !self.spec.wants(slot) && self.leaving() == Some(slot) => {
                return Some(StopReason::ScaleDown);
            }
            Some(Hold::Suspended) => return Some(StopReason::Suspend),
            Some(Hold::Replaced) => return Some(StopReason::Replace),
            None if member.pending_restart.is_some() => return member.pending_restart,
            None if self.ledger.role(self.spec, slot) == Some(Role::Primary)
                && self.is_switching_over(group) =>
            {
                return Some(StopReason::Promote);
            }
            None => {}
        }
        let server = self.spec.server(&group.name)?;
        let record = member.tasks.get(&server.name)?;
        let (launched, wanted) = record.launched.as_ref().zip(record.wanted)?;
        let current = member
            .step
            .as_ref()
            .and_then(|it| it.task(self.spec, self.plans));
        let lends_volumes = server.has_volumes() && current.is_some_and(TaskType::borrows_volumes);
        if launched.version.content != wanted.content || lends_volumes {
            return Some(StopReason::Update);
        }
        // Members without volumes move one at a time, through `pending_restart`.
        (launched.seen.has_to_move && self.volume_nodes.contains_key(&slot))
            .then_some(StopReason::Drain)
    }

    /// The `decommission` task that a leaving member still has to run. If the whole group leaves,
    /// no member could take over its data.
    pub(crate) fn pending_decommission(&self, slot: u32) -> Option<&'l String> {
        let (group, member) = self
            .spec
            .group_of(slot)
            .zip(self.ledger.members.get(&slot))?;
        let has_joined = member.has_data || !member.host.is_empty();
        group
            .decommission
            .as_ref()
            .filter(|it| group.count > 0 && has_joined && !member.hooks_done.contains(*it))
    }

    /// The member whose `decommission` task is running. An update can start between two attempts,
    /// because it may be the fix.
    pub(crate) fn decommissioning(&self) -> Option<u32> {
        let slot = self.leaving()?;
        let record = self
            .ledger
            .members
            .get(&slot)?
            .tasks
            .get(self.pending_decommission(slot)?)?;
        record.launched.as_ref().map(|_| slot)
    }

    /// A member in a step of `update`, unless it may need the capacity of a leaving one.
    fn updating(&self) -> Option<u32> {
        self.ledger.members.iter().find_map(|(slot, member)| {
            (member.step.as_ref()?.plan == UPDATE && !self.unplaceable.contains(slot))
                .then_some(*slot)
        })
    }

    /// Advances the hooks of a member's next stop. Returns whether its tasks may stop now.
    pub(crate) fn prepare_stop(&mut self, group: &'l Group, slot: u32, is_held_back: bool) -> bool {
        let reason = group
            .hooks()
            .next()
            .and_then(|_| self.stop_reason(group, slot));
        let reason = reason.filter(|it| *it != StopReason::Update || !is_held_back);
        let is_serving = self
            .ledger
            .server(self.spec, slot)
            .is_some_and(|it| it.is_serving());
        let Some(member) = self.ledger.members.get_mut(&slot) else {
            return true;
        };
        let is_current = |hook: &Hook| group.hooks().any(|it| *it == hook.task);
        if member.hook.as_ref().is_some_and(is_current) && member.launched().any(|it| it.is_hook) {
            return false;
        }
        let ended = member.hook.take_if(|it| it.reason.is_some());
        member.hooks_done.extend(
            ended
                .filter(|it| it.has_succeeded == Some(true))
                .map(|it| it.task),
        );
        let Some(reason) = reason else {
            // The stop was called off, and only a restart undoes its preparation.
            if std::mem::take(&mut member.hooks_done)
                .iter()
                .any(|it| Some(it) != group.switchover())
            {
                member.stop_all(StopCause::Replaced);
            }
            return true;
        };
        let is_due = |task: &&String| is_serving && !member.hooks_done.contains(*task);
        let (switchover, before_stop) = (
            group.switchover().filter(is_due),
            group.before_stop.as_ref().filter(is_due),
        );
        let lead = self.ledger.leads.get(&group.name);
        let needs_sync = reason == StopReason::Promote && lead.is_some_and(|it| it.needs_sync);
        let catch_up = group.catch_up().filter(is_due).filter(|_| needs_sync);
        // Its result does not hold for a later promotion.
        member
            .hooks_done
            .retain(|it| needs_sync || Some(it) != group.catch_up());
        if let Some(lead) = lead {
            let is_primary = lead.primary == Some(slot);
            let keeps_role = reason == StopReason::Update && self.updates_primary_first(group);
            // Its volume may be the only one with all data.
            let must_hand_over = is_primary
                && lead.has_elected
                && group.count > 0
                && reason == StopReason::ScaleDown;
            if lead
                .switchover
                .is_some_and(|it| is_primary || it.from == Some(slot) || it.to == slot)
                || is_primary
                    && lead.has_elected
                    && !keeps_role
                    && switchover.is_some()
                    && (self.hand_over(group, slot, 0) || must_hand_over)
            {
                return false;
            }
        }
        let decommission = self
            .pending_decommission(slot)
            .filter(|_| reason == StopReason::ScaleDown);
        let next = decommission
            .or(before_stop.filter(|_| !self.awaits_first_election(group)))
            .or(catch_up);
        if let Some((task, member)) = next.zip(self.ledger.members.get_mut(&slot)) {
            member.tasks.entry(task.clone()).or_default();
            member.hook = Some(Hook::new(task, Some(reason)));
        }
        next.is_none()
    }

    /// A member's hook, if it is to start now. It runs elsewhere if the member's node is draining.
    pub(crate) fn due_hook(&mut self, group: &Group, slot: u32) -> Option<DueTask<'l>> {
        let member = self.ledger.members.get(&slot)?;
        let hook = member
            .hook
            .as_ref()
            .filter(|it| it.has_succeeded.is_none())?;
        let (task, template) = self.spec.task_with_index(&group.name, &hook.task)?;
        let record = member
            .tasks
            .get(&task.name)
            .filter(|it| it.launched.is_none())?;
        if let Some(failed) = record
            .failed
            .as_ref()
            .filter(|it| it.content == task.listed.content)
            && !self.work.has_passed(
                Span(self.spec.restart.backoff.pause(failed.times)),
                failed.at,
            )
        {
            return None;
        }
        if group.decommission.as_ref() == Some(&task.name)
            && let Some(other) = self.updating()
        {
            self.waits
                .insert(slot, format!("the update of {}", self.spec.member(other)));
            return None;
        }
        let (read, workload) = (self.work.turn.read, self.work.row.id);
        let agent = member.launched().find_map(|it| it.seen.agent);
        let agent = agent.filter(|it| read.takes(*it, workload, self.ledger.generation, template));
        Some(DueTask {
            slot,
            task,
            generation: None,
            agent,
        })
    }
}
