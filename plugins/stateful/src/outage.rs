//! Accounts for outages of the control plane, during which cluster time stands still.
//!
//! After one, task rows are stale until each agent has reported or its lease has expired: a dead
//! primary looks ready, and so does a follower that has long been left behind.

use serde::{Deserialize, Serialize};

use crate::reconcile::ReconcilePass;

/// The key under which the kernel reports outages.
const NOTE: &str = "kelson.outages";
/// How long a new leader needs to find that a node is unreachable, in ms.
const DETECTION: u64 = 15_000;

#[derive(Deserialize)]
struct Note {
    at: u64,
    last: u64,
    total: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Outage {
    /// The length of all outages so far.
    total: u64,
    /// The cluster time until which rows may be stale, and by how much.
    until: u64,
    length: u64,
}

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn read_outages(&mut self) {
        let Ok(Some(note)) = self.work.kept::<Note>(NOTE) else {
            return;
        };
        let (spec, known) = (self.spec, self.ledger.outage.get_or_insert_default());
        let length = note.total.saturating_sub(known.total);
        if length == 0 {
            return;
        }
        *known = Outage {
            total: note.total,
            until: note.at + DETECTION,
            length: if note.at < known.until {
                known.length + length
            } else {
                note.last
            },
        };
        for group in spec.failover_groups() {
            if self
                .ledger
                .primary_server(spec, &group.name)
                .is_some_and(|it| it.fenced_after.is_none())
            {
                for (_, member) in self.ledger.members.range_mut(spec.all_slots(&group.name)) {
                    member.behind_since = member.behind_since.map(|it| it.saturating_sub(length));
                }
            }
        }
    }

    /// The length of the last outage, while rows may still be stale.
    pub(crate) fn recent_outage(&mut self) -> Option<u64> {
        let outage = self
            .ledger
            .outage
            .as_ref()
            .filter(|it| self.work.turn.now < it.until)?;
        self.work.wake_at(outage.until);
        Some(outage.length)
    }

    /// Whether a group's primary looks ready only by a report from before an outage.
    pub(crate) fn is_primary_unconfirmed(&mut self, group: &str) -> bool {
        let server = self.ledger.primary_server(self.spec, group);
        let row = server.and_then(|it| self.work.cluster.task(it.task?));
        let is_old = row
            .zip(self.ledger.outage.as_ref())
            .is_some_and(|(row, it)| row.state_since + DETECTION < it.until);
        is_old && self.recent_outage().is_some()
    }
}
