//! Asks an application that elects its own primary to hand that role to a given member.
//!
//! *Flow*: the group's `switchover` task runs as a hook of the candidate. *Guarantees*: a group has
//! one switchover at a time, and only a role check changes its primary.

use kelson_sdk::Span;
use serde::{Deserialize, Serialize};

use crate::ledger::{Ledger, StopCause};
use crate::planned_stops::Hook;
use crate::reconcile::ReconcilePass;
use crate::spec::Group;

/// How often a `promote` is tried.
const MANUAL_ATTEMPTS: usize = 3;
/// How long role checks get to confirm a switchover.
const CONFIRM_WITHIN: Span = Span(10_000);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Switchover {
    /// The primary whose planned stop waits for it; `None` for a `promote`.
    pub(crate) from: Option<u32>,
    pub(crate) to: u32,
    pub(crate) is_forced: bool,
    pub(crate) failures: usize,
    /// The cluster time at which its task succeeded.
    pub(crate) succeeded_at: Option<u64>,
}

impl Ledger {
    pub(crate) fn end_switchover(&mut self, group: &str) -> Option<Switchover> {
        let ended = self.leads.get_mut(group)?.switchover.take()?;
        if let Some(member) = self.members.get_mut(&ended.to) {
            member.hook.take_if(|it| it.reason.is_none());
        }
        Some(ended)
    }

    /// Ends a switchover, and lets the primary stop without another.
    pub(crate) fn waive_switchover(&mut self, group: &Group) {
        let from = self.end_switchover(&group.name).and_then(|it| it.from);
        if let Some(member) = from.and_then(|it| self.members.get_mut(&it)) {
            member.hooks_done.extend(group.switchover().cloned());
        }
    }
}

impl ReconcilePass<'_, '_, '_> {
    /// Starts to move the role off a primary. Returns false if no follower can take it, or if it
    /// has moved already.
    pub(crate) fn hand_over(&mut self, group: &Group, from: u32, failures: usize) -> bool {
        // It follows a successor whose claim has not arrived, and which a retry would depose.
        if self
            .ledger
            .members
            .get(&from)
            .is_some_and(|it| it.is_in_sync)
        {
            return false;
        }
        let members = self.ledger.members.range(self.spec.slots(&group.name));
        let ready =
            members.filter(|(slot, it)| it.is_in_sync && self.stop_reason(group, **slot).is_none());
        let candidates = Vec::from_iter(ready.map(|it| *it.0));
        let next = failures
            .checked_rem(candidates.len())
            .and_then(|it| candidates.get(it));
        let Some((&to, lead)) = next.zip(self.ledger.leads.get_mut(&group.name)) else {
            return false;
        };
        lead.switchover = Some(Switchover {
            from: Some(from),
            to,
            failures,
            ..Switchover::default()
        });
        true
    }

    pub(crate) fn advance_switchover(&mut self, group: &Group) {
        let lead = self.ledger.leads.get(&group.name);
        let Some((mut switchover, primary)) =
            lead.and_then(|it| Some((it.switchover?, it.claim.and(it.primary))))
        else {
            return;
        };
        let has_moved = primary.is_some_and(|it| {
            switchover
                .from
                .map_or(it == switchover.to, |from| it != from)
        });
        let is_needed = !has_moved
            && switchover
                .from
                .is_none_or(|it| self.stop_reason(group, it).is_some());
        let server = self.ledger.server(self.spec, switchover.to);
        let is_available = server.is_some_and(|it| !it.seen.is_unreachable && it.ending.is_none());
        let member = self
            .ledger
            .members
            .get_mut(&switchover.to)
            .filter(|_| is_available);
        let (Some(member), Some(task), Some(rules)) = (member, group.switchover(), &group.primary)
        else {
            return self.abandon_switchover(group, "its server is unreachable or not running");
        };
        let record = member.tasks.entry(task.clone()).or_default();
        if let Some(launched) = &mut record.launched {
            let row = launched.task.and_then(|it| self.work.cluster.task(it));
            if row.is_some_and(|it| self.work.has_passed(rules.ready_within, it.state_since)) {
                launched.request_stop(StopCause::Unhealthy);
            }
            return;
        }
        member
            .hook
            .take_if(|it| it.reason.is_none() && it.task != *task);
        let hook = member.hook.get_or_insert_with(|| Hook::new(task, None));
        match hook.has_succeeded.filter(|_| hook.reason.is_none()) {
            _ if !is_needed => {
                self.ledger.end_switchover(&group.name);
                return;
            }
            None => return,
            Some(true) => {
                let since = *switchover.succeeded_at.get_or_insert(self.work.turn.now);
                if self.work.has_passed(CONFIRM_WITHIN, since) {
                    return match switchover.from {
                        Some(_) => self.ledger.waive_switchover(group),
                        None => self.abandon_switchover(
                            group,
                            "its role check does not confirm the switchover",
                        ),
                    };
                }
            }
            Some(false) => {
                (hook.has_succeeded, switchover.failures) =
                    (None, switchover.failures.saturating_add(1));
                if let Some(from) = switchover.from {
                    self.ledger.end_switchover(&group.name);
                    self.hand_over(group, from, switchover.failures);
                    return;
                } else if switchover.failures >= MANUAL_ATTEMPTS {
                    let how = record.failed.take().map(|it| it.how).unwrap_or_default();
                    return self.abandon_switchover(
                        group,
                        &format!("{task} failed {MANUAL_ATTEMPTS} times: {how}"),
                    );
                }
            }
        }
        if let Some(lead) = self.ledger.leads.get_mut(&group.name) {
            lead.switchover = Some(switchover);
        }
    }

    fn abandon_switchover(&mut self, group: &Group, why: &str) {
        if let Some(ended) = self.ledger.end_switchover(&group.name) {
            let note = format!("{} is not promoted: {why}", self.spec.member(ended.to));
            self.work.turn.note(self.work.row.id, note);
        }
    }
}
