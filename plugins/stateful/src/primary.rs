//! Who is the primary of a group, and when another takes its place.
//!
//! *Guarantees*: a follower is promoted only when no task of the old primary can have its volumes
//! any more: they have ended, are fenced, or a person has said that their machine is gone. Unless a
//! person insists, it is one that was ready under that primary. *Assumes*: a follower is ready only
//! when it has all that was acknowledged, and nothing is acknowledged from then on without it.

use crate::ledger::{Member, Step};
use crate::look::Look;
use crate::plans::{Plan, RECOVER, promotion};
use crate::spec::{Goal, Group, Stateful, TaskType};

/// When a machine is looked for again that a follower could be promoted on, in ms.
const AGAIN: u64 = 10_000;

impl<'l> Look<'l, '_, '_> {
    pub(crate) fn tend_primaries(&mut self) {
        let (spec, plans) = (self.spec, self.plans);
        let Some(recover) = plans.iter().find(|plan| plan.name == RECOVER) else {
            return;
        };
        for group in spec.groups.iter().filter(|it| it.primary.is_some()) {
            self.note_followers(group);
            let successor = self.is_vacant(group).then(|| self.successor(group));
            let mut members = self.ledger.members.range(spec.slots(&group.name));
            let is_away = |member: &Member| member.is_in_sync && member.launched().next().is_none();
            if successor == Some(None) && members.any(|(_, it)| is_away(it)) {
                // Nothing tells of a machine that is back and has no task.
                self.work.wake_at(self.work.turn.now + AGAIN);
            }
            // One in a look, so that the notes fit any turn; the next look comes at once.
            if (successor.flatten()).is_some_and(|slot| self.promote(recover, group, slot)) {
                return;
            }
        }
    }

    /// Notes which followers have caught up. They stay so when the primary goes, and they are not
    /// ready any more for that.
    fn note_followers(&mut self, group: &Group) {
        let lead = self.ledger.leads.get(&group.name);
        let Some((lead, server)) = lead.zip(self.spec.server(&group.name)) else {
            return;
        };
        for (slot, member) in self.ledger.members.range_mut(self.spec.slots(&group.name)) {
            let launched = (member.tasks.get(&server.name)).and_then(|it| it.launched.as_ref());
            let is_ready = launched.is_some_and(|it| it.works() && it.epoch == lead.epoch);
            member.is_in_sync |= is_ready && member.hold.is_none() && lead.primary != Some(*slot);
        }
    }

    /// Whether the primary of a group cannot write any more, and is not waited for.
    fn is_vacant(&mut self, group: &Group) -> bool {
        let (spec, now) = (self.spec, self.work.turn.now);
        let server = self.ledger.primary_server(spec, &group.name);
        let (is_launched, works) = (server.is_some(), server.is_some_and(|it| it.works()));
        let Some(lead) = self.ledger.leads.get_mut(&group.name) else {
            return false;
        };
        let members = &self.ledger.members;
        let is_unfit =
            |it: &Member| it.hold.is_some() || it.launched().any(|it| it.seen.is_unreachable);
        if let Some(slot) = lead
            .asked
            .take_if(|it| members.get(it).is_some_and(is_unfit))
        {
            let note = format!(
                "{} is not promoted: it is held, or cannot be reached",
                spec.member(slot)
            );
            self.work.turn.note(self.work.row.id, note);
        }
        let Some(member) = lead.primary.and_then(|it| members.get(&it)) else {
            // A task of an earlier Stateful of this name may still have volumes, and write.
            let is_own = |slot| {
                members
                    .get(slot)
                    .is_some_and(|it| it.launched().next().is_some())
            };
            let mut homes = self.homes.range(spec.all_slots(&group.name));
            return homes.all(|(slot, home)| home.is_some() || is_own(slot));
        };
        let task = (member.step.as_ref()).and_then(|step| step.task(spec, self.plans));
        if works || task.is_some_and(TaskType::borrows_volumes) {
            lead.down_since = None;
        } else if !is_launched {
            lead.down_since.get_or_insert(now);
        }
        let writers = spec.tasks_of(&group.name).filter(|task| task.has_volumes());
        let mut writers = writers.filter_map(|it| member.tasks.get(&it.name)?.launched.as_ref());
        // A member has one at a time.
        if let Some(writer) = writers.next() {
            return writer.seen.is_fenced_off;
        }
        let patience = group.primary.as_ref().map(|it| it.fail_over_after);
        let down = patience.zip(lead.down_since);
        lead.asked.is_some()
            || member.is_lost
            || member.hold.is_some()
            || down.is_some_and(|(patience, since)| self.work.has_passed(patience, since))
    }

    /// Whom a person has named, or else the best of those that are in sync.
    fn successor(&self, group: &Group) -> Option<u32> {
        let asked = self.ledger.leads.get(&group.name)?.asked;
        let is_fit = |member: &Member| {
            let is_silent = member.launched().any(|it| it.seen.is_unreachable);
            member.is_in_sync && member.hold.is_none() && !member.is_lost && !is_silent
        };
        let members = self.ledger.members.range(self.spec.slots(&group.name));
        let (read, server) = (self.work.turn.read, self.spec.server(&group.name));
        let placed = server.and_then(|it| self.spec.placed(&group.name, &it.name));
        let template = placed.map(|(_, place)| place);
        let can_start = |slot: &u32| match self.homes.get(slot) {
            None => true,
            // Read anew: the rows of agents without a task of this seat are not kept up.
            Some(home) => home.zip(template).is_some_and(|(agent, template)| {
                read.takes(agent, self.work.row.id, self.ledger.generation, template)
            }),
        };
        let fit = members.filter(|(slot, member)| {
            is_fit(member) && (member.launched().next().is_some() || can_start(slot))
        });
        let best = fit.min_by_key(|(_, member)| member.launched().next().is_none());
        let asked = asked.filter(|slot| self.spec.wants(*slot));
        asked.or(best.map(|(slot, _)| *slot))
    }

    /// Begins the step of `recover` that makes a member the primary; returns whether it could.
    fn promote(&mut self, recover: &Plan, group: &'l Group, slot: u32) -> bool {
        let lead = self.ledger.leads.get_mut(&group.name);
        let Some((lead, phase)) = lead.zip(promotion(recover, &group.name)) else {
            return false;
        };
        let run = self.ledger.runs.entry(RECOVER.to_owned()).or_default();
        run.ensure_under_way();
        let is_shut = phase.gate.is_some() && !run.progress(phase).is_gate_open;
        if lead.asked != Some(slot) && (is_shut || run.is_paused) {
            self.undecided.insert(&group.name);
            return false;
        }
        run.phases.remove(&phase.name);
        run.skipped.remove(&slot);
        let old = lead.primary.replace(slot);
        (lead.epoch, lead.asked, lead.down_since) = (lead.epoch.saturating_add(1), None, None);
        let members = &mut self.ledger.members;
        for (other, member) in members.range_mut(self.spec.all_slots(&group.name)) {
            member.is_in_sync = false;
            if member.is_in(recover, phase) {
                member.step = None;
            }
            if *other == slot {
                take_over(member, self.spec, Step::of(recover, phase), group);
            }
        }
        let old = old.map(|old| format!(", in place of {}", self.spec.member(old)));
        let (new, old) = (self.spec.member(slot), old.unwrap_or_default());
        let note = format!("{new} is promoted to be the primary{old}");
        self.work.turn.note(self.work.row.id, note);
        true
    }
}

/// Gives a new primary its step, in place of any other. One that has never served has its own plan
/// still before it.
fn take_over(member: &mut Member, spec: &Stateful, step: Step, group: &Group) {
    if member.tasks.values().all(|it| it.wanted.is_none()) {
        return;
    }
    member.step = Some(step);
    // A deploy that is under way must not prepare its volumes as those of a first primary.
    let tasks = spec.tasks_of(&group.name);
    for task in tasks.filter(|task| task.goal == Goal::Once && task.has_volumes()) {
        let record = member.tasks.entry(task.name.clone()).or_default();
        record.reached.get_or_insert(task.listed.content);
    }
}
