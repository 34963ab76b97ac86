//! Follows the election of an application whose server has a role check.
//!
//! *Guarantees*: the claim with the highest epoch wins. A change of the primary stops no server.

use std::collections::BTreeMap;

use kelson_sdk::{Message, Reads, Turn};
use serde::{Deserialize, Serialize};

use crate::reconcile::ReconcilePass;
use crate::spec::{Group, UpdateOrder};

/// The storage key of the latest report of each task.
const REPORTS: &str = "roles";

/// The result of a role check, as the task's agent sends it.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Report {
    role: ReportedRole,
    pub(crate) epoch: u64,
    /// The port of the agent's stream of claims, if another process holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    taken_port: Option<u16>,
}

#[derive(PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum ReportedRole {
    Primary,
    Follower,
    #[serde(other)]
    None,
}

pub(crate) fn reports(read: Reads<'_>, workload: u64) -> BTreeMap<u64, Report> {
    read.kept(workload, REPORTS)
        .ok()
        .flatten()
        .unwrap_or_default()
}

/// Stores the last report among the messages of one task.
pub(crate) fn record_report(workload: u64, turn: &mut Turn<'_>, messages: &[Message]) {
    let parse = |it: &Message| {
        Some((
            it.task,
            Report::deserialize(it.body.get("kelson.role")?).ok()?,
        ))
    };
    if let Some((task, report)) = messages.iter().rev().find_map(parse) {
        let mut all = reports(turn.read, workload);
        all.insert(task, report);
        turn.keep(workload, REPORTS, &all);
    }
}

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn follow_elections(&mut self) {
        let (spec, cluster) = (self.spec, self.work.cluster);
        let mut all = reports(self.work.turn.read, self.work.row.id);
        if !all.is_empty() {
            all.retain(|task, _| {
                cluster
                    .task(*task)
                    .is_some_and(|it| !it.state.is_terminal())
            });
            self.work.keep(REPORTS, &all);
        }
        for group in &spec.groups {
            if spec.is_self_electing(&group.name) {
                self.follow_election(group, &all);
                self.inherit_completions(group);
                self.advance_switchover(group);
            } else if let Some(lead) = self.ledger.leads.get_mut(&group.name) {
                (lead.claim, lead.has_elected) = (None, false);
                self.ledger.end_switchover(&group.name);
            }
        }
    }

    fn follow_election(&mut self, group: &Group, reports: &BTreeMap<u64, Report>) {
        let (spec, ledger) = (self.spec, &mut self.ledger);
        let Some((lead, server)) = ledger
            .leads
            .get_mut(&group.name)
            .zip(spec.server(&group.name))
        else {
            return;
        };
        ledger.unverified.remove(&group.name);
        lead.primary.take_if(|it| !ledger.members.contains_key(it));
        (lead.asked, lead.claim) = (None, None);
        let mut winner = None;
        for (slot, member) in ledger.members.range_mut(spec.all_slots(&group.name)) {
            member.is_in_sync = false;
            let Some(launched) = member
                .tasks
                .get(&server.name)
                .and_then(|it| it.launched.as_ref())
            else {
                continue;
            };
            let is_last_known = lead.primary == Some(*slot);
            let report = launched.task.and_then(|it| reports.get(&it));
            self.taken_ports
                .extend(report.and_then(|it| Some((*slot, it.taken_port?))));
            match report {
                Some(it) if it.role == ReportedRole::Primary => {
                    winner = winner.max(Some((
                        it.epoch,
                        !launched.seen.is_unreachable,
                        is_last_known,
                        *slot,
                    )));
                }
                Some(it) => {
                    member.is_in_sync = it.role == ReportedRole::Follower && launched.is_serving()
                }
                // It predates the role check, or runs in a preview.
                None if is_last_known && launched.is_serving() => lead.claim = Some(0),
                None => {}
            }
        }
        if let Some((epoch, _, is_last_known, slot)) = winner {
            (lead.primary, lead.claim, lead.has_elected) = (Some(slot), Some(epoch), true);
            if !is_last_known {
                let note = format!("{} is elected primary in epoch {epoch}", spec.member(slot));
                self.work.turn.note(self.work.row.id, note);
            }
        }
        let since = lead.down_since.unwrap_or(self.work.turn.now);
        lead.down_since = lead.claim.is_none().then_some(since);
        if let Some(rules) = group.primary.as_ref().filter(|_| lead.claim.is_none()) {
            // Wakes up for the status.
            self.work.has_passed(rules.ready_within, since);
        }
    }

    /// Whether a group has a role check that has never found a primary, as when it was just added.
    pub(crate) fn awaits_first_election(&self, group: &Group) -> bool {
        self.spec.is_self_electing(&group.name)
            && self
                .ledger
                .leads
                .get(&group.name)
                .is_some_and(|it| !it.has_elected)
    }

    /// A failover manager has to adopt the primary before it sees a follower's data.
    pub(crate) fn updates_primary_first(&self, group: &Group) -> bool {
        group.update_order.map_or_else(
            || self.awaits_first_election(group),
            |it| it == UpdateOrder::PrimaryFirst,
        )
    }
}
