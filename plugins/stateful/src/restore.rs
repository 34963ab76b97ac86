//! Verifies each primary after a restore from backup: the old cluster may have failed over since.
//!
//! *Flow*: a promotion replaces every server of its group, so the primary is verified once the
//! kernel has confirmed all servers of the snapshot. Otherwise a user must name it with `promote`.
//! *Guarantees*: until then, a group in which another member has data starts no task and promotes
//! no member. Running tasks continue.

use serde::Deserialize;

use crate::ledger::StopCause;
use crate::reconcile::ReconcilePass;

/// The key under which the kernel reports a restore.
const NOTE: &str = "kelson.restored";
/// How often the note is read while a group waits, in ms. Its changes trigger no turn.
const POLL: u64 = 5_000;
/// More promotions than the old cluster can have made since the snapshot.
const EPOCH_GAP: u32 = 1_000_000;

#[derive(Deserialize)]
struct Note {
    index: u64,
    confirmed: Vec<u64>,
}

impl ReconcilePass<'_, '_, '_> {
    /// Marks all primaries as unverified after a new restore, and returns the confirmed tasks. It
    /// must precede `read_rows`, which drops ended tasks from the ledger.
    pub(crate) fn read_restore(&mut self) -> Result<Vec<u64>, String> {
        let Some(note) = self.work.kept::<Note>(NOTE)? else {
            return Ok(Vec::new());
        };
        let (spec, ledger) = (self.spec, &mut self.ledger);
        if ledger.restored.replace(note.index) == Some(note.index) {
            return Ok(note.confirmed);
        }
        for group in spec.failover_groups() {
            let (epoch, server) = (ledger.epoch(&group.name), spec.server(&group.name));
            let members = ledger.members.range_mut(spec.all_slots(&group.name));
            let servers = members.map(|(_, member)| {
                (member.is_in_sync, member.behind_since) = (false, None);
                let launched = member.tasks.get(&server?.name)?.launched.as_ref()?;
                launched.task.filter(|_| launched.epoch == epoch)
            });
            let servers = servers.collect();
            ledger
                .unverified
                .entry(group.name.clone())
                .or_insert(servers);
            if let Some(lead) = ledger.leads.get_mut(&group.name) {
                let gap = lead.epoch_gap.unwrap_or(0).saturating_add(EPOCH_GAP);
                (lead.asked, lead.epoch_gap) = (None, Some(gap));
            }
        }
        Ok(note.confirmed)
    }

    /// Whether another member may have newer data than a group's primary, and no user has chosen
    /// one. The doubt returns if the requested promotion is dropped.
    pub(crate) fn is_in_doubt(&self, group: &str) -> bool {
        self.ledger.unverified.contains_key(group)
            && self.ledger.leads.get(group).is_some_and(|lead| {
                let mut volumes = self.volume_nodes.range(self.spec.all_slots(group));
                !lead.asked.is_some_and(|it| self.spec.wants(it))
                    && volumes.any(|(slot, _)| Some(*slot) != lead.primary)
            })
    }

    pub(crate) fn verify_primaries(&mut self, confirmed: &[u64]) {
        for (group, servers) in self.ledger.unverified.clone() {
            let server = self.ledger.primary_server(self.spec, &group);
            let working = server.filter(|it| it.is_serving()).and_then(|it| it.task);
            let is_confirmed = |task: &Option<u64>| task.is_some_and(|it| confirmed.contains(&it));
            // A sole member that has stopped may have been succeeded by one that was added later.
            let is_unchanged =
                servers.iter().all(is_confirmed) && (servers.len() > 1 || is_confirmed(&working));
            let is_in_doubt = self.is_in_doubt(&group);
            // The kernel starts a new task only after the agents have reported their volumes.
            let is_uncontested = !is_in_doubt && working.is_some() && !servers.contains(&working);
            if is_unchanged || is_uncontested {
                self.ledger.unverified.remove(&group);
            } else if is_in_doubt {
                self.cancel_starts(&group);
                self.work.wake_at(self.work.turn.now + POLL);
            }
        }
    }

    /// Stops the tasks that the kernel holds, which would later start in their old roles.
    fn cancel_starts(&mut self, group: &str) {
        let members = self.ledger.members.range_mut(self.spec.all_slots(group));
        let records = members.flat_map(|(_, it)| it.tasks.values_mut());
        for launched in records.filter_map(|it| it.launched.as_mut()) {
            if launched.seen.is_staging {
                launched.request_stop(StopCause::Replaced);
            }
        }
    }
}
