//! Decides when a group fails over, and which follower becomes its primary.
//!
//! *Guarantees*: a follower is promoted only when no task of the old primary can use its volumes:
//! they have exited or are fenced, or a user has marked the node gone. Unless a user forces it, the
//! follower was ready under that primary, which cannot have run without it for `staleAfter`.
//! *Assumes*: a follower is ready only if it has every acknowledged write, and no write is
//! acknowledged without it within that time.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::ledger::{Member, Stage, Step};
use crate::plans::{Plan, RECOVER, Role, UPDATE, promotion};
use crate::reconcile::ReconcilePass;
use crate::spec::{Goal, Group, Stateful, TaskType};

/// How often to check for a node on which a follower could be promoted, in ms.
const RETRY_MS: u64 = 10_000;

impl<'l> ReconcilePass<'l, '_, '_> {
    /// Marks followers that have restarted in place as out of sync, because a follower may discard
    /// its data when it starts. A disconnected agent can report that as late as the task's exit,
    /// so this must precede `read_rows`, and it cancels a promotion that waits for that exit.
    pub(crate) fn read_restarts(&mut self) -> Result<(), String> {
        let counts = self.work.kept::<BTreeMap<u32, u32>>("kelson.restarts")?;
        for (slot, count) in counts.unwrap_or_default() {
            if let Some(member) = self.ledger.members.get_mut(&slot)
                && let Some(group) = self.spec.group_of(slot)
                && let Some(lead) = self.ledger.leads.get_mut(&group.name)
                && member.restarts.replace(count) != Some(count)
            {
                member.is_in_sync = false;
                let is_promoted = lead.primary == Some(slot)
                    && member.launched().any(|it| it.epoch != lead.epoch);
                if is_promoted {
                    (lead.primary, member.step) = (None, None);
                }
                if lead.asked.take_if(|it| *it == slot).is_some() || is_promoted {
                    let name = self.spec.member(slot);
                    let note =
                        format!("{name} is not promoted: it has restarted and may lack data");
                    self.work.turn.note(self.work.row.id, note);
                }
            }
        }
        Ok(())
    }

    pub(crate) fn reconcile_primaries(&mut self) {
        let (spec, plans) = (self.spec, self.plans);
        let Some(recover) = plans.iter().find(|plan| plan.name == RECOVER) else {
            return;
        };
        for group in spec.failover_groups() {
            if !self.ledger.unverified.contains_key(&group.name) {
                self.update_follower_sync(group);
            }
            self.inherit_completions(group);
            self.cancel_ineligible_switchover(group);
            if self.is_in_doubt(&group.name) {
                continue;
            }
            self.leave_draining_node(recover, group);
            let (is_vacant, is_stuck) = (self.is_vacant(group), self.is_stuck(group));
            if !is_vacant && !is_stuck {
                continue;
            }
            let Some(slot) = self.successor(group) else {
                self.await_successor(group);
                continue;
            };
            if self.may_promote(recover, group, slot) {
                match is_vacant {
                    true => self.promote(recover, group, slot),
                    false => self.start_switchover(group, slot),
                }
                // Promote one per pass, so that the events fit in any turn. The next pass follows
                // immediately.
                return;
            }
        }
    }

    /// Tracks which followers are in sync. Followers that become unready because the primary failed
    /// stay in sync, and `staleAfter` covers the time needed to detect that failure.
    fn update_follower_sync(&mut self, group: &Group) {
        let (spec, now) = (self.spec, self.work.turn.now);
        let outage = self.recent_outage();
        let primary = self.ledger.primary_server(spec, &group.name);
        let declared = spec
            .server(&group.name)
            .and_then(|it| it.listed.fenced_after);
        // Without a fence, a primary may take writes whenever the kernel cannot see it.
        let is_unfenced = primary.map_or(declared, |it| it.fenced_after).is_none();
        let unseen = outage.filter(|_| is_unfenced);
        let takes_writes = unseen.is_some()
            || primary.is_some_and(|it| it.is_serving() || is_unfenced && it.seen.is_unreachable);
        let unseen = unseen.unwrap_or(0);
        let (Some(lead), Some(server), Some(rules)) = (
            self.ledger.leads.get(&group.name),
            spec.server(&group.name),
            &group.primary,
        ) else {
            return;
        };
        for (slot, member) in self.ledger.members.range_mut(spec.all_slots(&group.name)) {
            let launched = (member.tasks.get(&server.name)).and_then(|it| it.launched.as_ref());
            let is_ready = launched.is_some_and(|it| it.is_serving() && it.epoch == lead.epoch);
            if is_ready && member.hold.is_none() && lead.primary != Some(*slot) {
                (member.is_in_sync, member.behind_since) = (true, None);
            } else if member.is_in_sync && takes_writes {
                let since = *member
                    .behind_since
                    .get_or_insert(now.saturating_sub(unseen));
                member.is_in_sync =
                    unseen < rules.stale_after.0 && !self.work.has_passed(rules.stale_after, since);
            }
            member.behind_since.take_if(|_| !member.is_in_sync);
        }
    }

    /// Marks primary-only tasks that have completed as done on in-sync followers too. They have the
    /// same data, and one may become the primary.
    pub(crate) fn inherit_completions(&mut self, group: &Group) {
        let lead = self.ledger.leads.get(&group.name);
        let Some(primary) = lead.and_then(|lead| lead.primary) else {
            return;
        };
        let members = &mut self.ledger.members;
        let plans = self.plans.iter().filter(|plan| !plan.is_manual());
        let phases = plans.flat_map(|plan| &plan.phases);
        let phases = phases.filter(|phase| phase.group == group.name);
        let tasks = self.spec.tasks_of(&group.name);
        for task in tasks.filter(|task| task.goal != Goal::Running) {
            let mut own = phases.clone().filter(|it| it.tasks.contains(&task.name));
            let record = (members.get(&primary)).and_then(|it| it.tasks.get(&task.name));
            if let Some(reached) = record.and_then(|it| it.reached)
                && own.clone().next().is_some()
                && own.all(|phase| phase.role == Some(Role::Primary))
            {
                let all = members.range_mut(self.spec.slots(&group.name));
                for (_, member) in all.filter(|(_, it)| it.is_in_sync) {
                    member.tasks.entry(task.name.clone()).or_default().reached = Some(reached);
                }
            }
        }
    }

    /// Whether the primary's server is reachable but has been unready for `readyWithin`.
    fn is_stuck(&mut self, group: &Group) -> bool {
        let server = self.ledger.primary_server(self.spec, &group.name);
        let server = server.filter(|it| it.ending.is_none() && !it.seen.is_unreachable);
        let is_unready = server.is_some_and(|it| !it.is_serving());
        let lead = self.ledger.leads.get_mut(&group.name);
        let Some((lead, rules)) = lead.zip(group.primary.as_ref()) else {
            return false;
        };
        let since = lead.unready_since.unwrap_or(self.work.turn.now);
        lead.unready_since = is_unready.then_some(since);
        is_unready && lead.asked.is_none() && self.work.has_passed(rules.ready_within, since)
    }

    /// Starts a switchover from a stuck primary, like a manual promotion.
    fn start_switchover(&mut self, group: &Group, slot: u32) {
        let lead = self.ledger.leads.get_mut(&group.name);
        let Some((lead, rules)) = lead.zip(group.primary.as_ref()) else {
            return;
        };
        (lead.asked, lead.needs_sync) = (Some(slot), true);
        let (group, span, new) = (&group.name, rules.ready_within, self.spec.member(slot));
        let note = format!(
            "the primary of {group} is not ready after {span}; stopping it to promote {new}"
        );
        self.work.turn.note(self.work.row.id, note);
    }

    /// Switches over while both members are ready, instead of failing over at the drain's deadline.
    fn leave_draining_node(&mut self, recover: &Plan, group: &Group) {
        let primary = self
            .ledger
            .primary_server(self.spec, &group.name)
            .filter(|it| it.is_serving());
        let is_draining = primary
            .and_then(|it| it.seen.agent)
            .is_some_and(|it| self.work.cluster.is_draining(it));
        let is_manual = promotion(recover, &group.name).is_some_and(|it| it.gate.is_some())
            || self.ledger.runs.get(RECOVER).is_some_and(|it| it.is_paused);
        if !is_draining || is_manual || self.recent_outage().is_some() {
            return;
        }
        let mut members = self.ledger.members.range(self.spec.slots(&group.name));
        let successor = members
            .find(|(slot, it)| it.is_in_sync && it.is_up() && self.can_start(group, **slot, it));
        if let Some((slot, _)) = successor
            && let Some(lead) = self
                .ledger
                .leads
                .get_mut(&group.name)
                .filter(|it| it.asked.is_none())
        {
            (lead.asked, lead.needs_sync) = (Some(*slot), true);
            let note = format!(
                "the node of the primary of {} is draining; stopping it to promote {}",
                group.name,
                self.spec.member(*slot)
            );
            self.work.turn.note(self.work.row.id, note);
        }
    }

    /// Whether the primary must stop for a switchover. A working one waits until its successor is
    /// ready, because that member may be missing the latest writes.
    pub(crate) fn is_switching_over(&self, group: &Group) -> bool {
        let is_serving = |slot| {
            self.ledger
                .server(self.spec, slot)
                .is_some_and(|it| it.is_serving())
        };
        self.ledger.leads.get(&group.name).is_some_and(|lead| {
            let waits =
                |slot| lead.needs_sync && lead.primary.is_some_and(is_serving) && !is_serving(slot);
            lead.asked
                .is_some_and(|it| self.spec.wants(it) && !waits(it))
        })
    }

    /// Waits for an eligible follower, or records that there is none.
    fn await_successor(&mut self, group: &'l Group) {
        let slots = self.spec.slots(&group.name);
        let members = self.ledger.members.range(slots.clone());
        let mut in_sync = members.filter(|(_, it)| it.is_in_sync).peekable();
        if in_sync.peek().is_none() {
            if slots.len() > 1 && !self.ledger.lacks_primary(self.spec, &group.name) {
                self.without_successor.insert(&group.name);
            }
        } else if in_sync.any(|(_, it)| it.launched().next().is_none()) {
            // Poll, because no event reports the return of a node without tasks.
            self.work.wake_at(self.work.turn.now + RETRY_MS);
        }
    }

    /// Cancels a switchover to a member that could not serve. If there is no primary to lose, it
    /// waits for the member's node.
    fn cancel_ineligible_switchover(&mut self, group: &Group) {
        let ineligible = self.ledger.leads.get(&group.name).and_then(|lead| {
            let (slot, member) = self.ledger.members.get_key_value(&lead.asked?)?;
            let why = if is_unavailable(member) {
                "it is suspended, being replaced or unreachable"
            } else if lead.needs_sync && !member.is_in_sync {
                "it may lack acknowledged writes"
            } else if lead.primary.is_some() && !self.can_start(group, *slot, member) {
                "its node does not accept its tasks"
            } else {
                return None;
            };
            Some(format!(
                "{} is not promoted: {why}",
                self.spec.member(*slot)
            ))
        });
        if let Some((note, lead)) = ineligible.zip(self.ledger.leads.get_mut(&group.name)) {
            lead.asked = None;
            self.work.turn.note(self.work.row.id, note);
        }
    }

    /// Whether a member's node accepts a new server, which a promotion needs.
    fn can_start(&self, group: &Group, slot: u32, member: &Member) -> bool {
        if let Some(agent) = member.launched().find_map(|it| it.seen.agent) {
            return !self.work.cluster.is_draining(agent);
        }
        let (read, server) = (self.work.turn.read, self.spec.server(&group.name));
        let placed = server.and_then(|it| self.spec.task_with_index(&group.name, &it.name));
        // Query the kernel, because rows of agents without a task of this seat are not updated.
        self.volume_nodes.get(&slot).is_none_or(|node| {
            node.zip(placed).is_some_and(|(agent, (_, template))| {
                read.takes(agent, self.work.row.id, self.ledger.generation, template)
            })
        })
    }

    /// Whether the primary can no longer write and its failover delay has passed or does not apply.
    fn is_vacant(&mut self, group: &Group) -> bool {
        let (spec, now) = (self.spec, self.work.turn.now);
        let server = self.ledger.primary_server(spec, &group.name);
        let (is_launched, works) = (server.is_some(), server.is_some_and(|it| it.is_serving()));
        let Some(lead) = self.ledger.leads.get_mut(&group.name) else {
            return false;
        };
        let members = &self.ledger.members;
        let Some(member) = lead.primary.and_then(|it| members.get(&it)) else {
            // A task of an earlier Stateful of this name may still be writing to the volumes.
            let is_own = |slot| {
                members
                    .get(slot)
                    .is_some_and(|it| it.launched().next().is_some())
            };
            let mut volumes = self.volume_nodes.range(spec.all_slots(&group.name));
            return volumes.all(|(slot, node)| node.is_some() || is_own(slot));
        };
        let task = (member.step.as_ref()).and_then(|step| step.task(spec, self.plans));
        if works || task.is_some_and(TaskType::borrows_volumes) {
            lead.down_since = None;
        } else if !is_launched {
            lead.down_since.get_or_insert(now);
        }
        let writers = spec.tasks_of(&group.name).filter(|task| task.has_volumes());
        let mut writers = writers.filter_map(|it| member.tasks.get(&it.name)?.launched.as_ref());
        // A member has at most one writer.
        if let Some(writer) = writers.next() {
            return writer.seen.is_fenced;
        }
        let timeout = group.primary.as_ref().map(|it| it.fail_over_after);
        let down = timeout.zip(lead.down_since);
        lead.asked.is_some()
            || member.is_lost
            || member.hold.is_some()
            || down.is_some_and(|(timeout, since)| self.work.has_passed(timeout, since))
    }

    /// The requested member, or else the in-sync follower that was ready most recently. It waits
    /// for that member's node, because others may lack its data.
    fn successor(&mut self, group: &Group) -> Option<u32> {
        let requested = self.ledger.leads.get(&group.name)?.asked;
        if requested.is_some_and(|slot| self.spec.wants(slot)) {
            return requested;
        }
        let members = self.ledger.members.range(self.spec.slots(&group.name));
        let eligible =
            members.filter(|(_, it)| it.is_in_sync && !it.is_lost && !is_unavailable(it));
        let has_data = |slot| self.volume_nodes.get(slot) != Some(&None);
        let eligible =
            eligible.filter(|(slot, it)| it.launched().next().is_some() || has_data(*slot));
        let ranks = eligible.map(|(slot, member)| {
            let ready_until = member.behind_since.unwrap_or(u64::MAX);
            let is_unschedulable = !self.can_start(group, *slot, member);
            let is_idle = member.launched().next().is_none();
            (Reverse(ready_until), is_unschedulable, is_idle, *slot)
        });
        let (_, is_unschedulable, _, slot) = ranks.min()?;
        if is_unschedulable {
            self.unschedulable_successors.insert(slot);
            return None;
        }
        Some(slot)
    }

    /// Starts `recover`. Returns false if a gate or a pause blocks the promotion.
    fn may_promote(&mut self, recover: &Plan, group: &'l Group, slot: u32) -> bool {
        let lead = self.ledger.leads.get(&group.name);
        let Some((lead, phase)) = lead.zip(promotion(recover, &group.name)) else {
            return false;
        };
        let run = self.ledger.runs.entry(RECOVER.to_owned()).or_default();
        run.ensure_in_progress();
        let is_gated = phase.gate.is_some() && !run.progress(phase).is_gate_open;
        if lead.asked != Some(slot) && (is_gated || run.is_paused) {
            self.gated_failovers.insert(&group.name);
            return false;
        }
        true
    }

    /// Begins the step of `recover` that makes a member the primary.
    fn promote(&mut self, recover: &Plan, group: &Group, slot: u32) {
        let lead = self.ledger.leads.get_mut(&group.name);
        let Some((lead, phase)) = lead.zip(promotion(recover, &group.name)) else {
            return;
        };
        let run = self.ledger.runs.entry(RECOVER.to_owned()).or_default();
        run.phases.remove(&phase.name);
        run.skipped.remove(&slot);
        let old = lead.primary.replace(slot);
        self.ledger.unverified.remove(&group.name);
        lead.epoch = lead
            .epoch
            .saturating_add(lead.epoch_gap.take().unwrap_or(0));
        (lead.epoch, lead.asked, lead.down_since) = (lead.epoch.saturating_add(1), None, None);
        let members = &mut self.ledger.members;
        for (other, member) in members.range_mut(self.spec.all_slots(&group.name)) {
            member.is_in_sync = false;
            if member.is_in(recover, phase) {
                member.step = None;
            }
            if *other == slot {
                member.left_out = None;
                start_promotion_step(
                    member,
                    self.spec,
                    self.plans,
                    Step::new(recover, phase),
                    group,
                );
            }
        }
        let old = old.map(|old| format!(", replacing {}", self.spec.member(old)));
        let (new, old) = (self.spec.member(slot), old.unwrap_or_default());
        let note = format!("{new} is promoted to primary{old}");
        self.work.turn.note(self.work.row.id, note);
    }
}

fn is_unavailable(member: &Member) -> bool {
    member.hold.is_some() || member.launched().any(|it| it.seen.is_unreachable)
}

/// Replaces a new primary's step with the promotion. A member that has never served runs its own
/// plan instead.
fn start_promotion_step(
    member: &mut Member,
    spec: &Stateful,
    plans: &[Plan],
    step: Step,
    group: &Group,
) {
    if member.tasks.values().all(|it| it.wanted.is_none()) {
        return;
    }
    member.step = Some(step);
    // No plan may initialize its volumes as for a first primary. Update tasks that also target
    // followers must still run.
    let is_deployed = member.stage == Stage::Deployed;
    let update = plans.iter().filter(|it| is_deployed && it.name == UPDATE);
    let phases = update.flat_map(|plan| &plan.phases);
    let phases = phases.filter(|it| it.group == group.name && it.role != Some(Role::Primary));
    let is_due = |task: &TaskType| phases.clone().any(|it| it.tasks.contains(&task.name));
    let tasks = spec.tasks_of(&group.name).filter(|task| !is_due(task));
    for task in tasks.filter(|task| task.goal == Goal::Once && task.has_volumes()) {
        let record = member.tasks.entry(task.name.clone()).or_default();
        record.reached.get_or_insert(task.listed.content);
    }
}
