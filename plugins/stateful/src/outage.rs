//! Detects outages of the control plane, during which cluster time stands still.
//!
//! After one, task rows are stale until each agent has reported or its lease has expired: a dead
//! primary looks ready, and so does a follower that has long been left behind.

use serde::{Deserialize, Serialize};

use crate::reconcile::ReconcilePass;

/// The shortest outage that counts, in ms. Elections and clock corrections are shorter.
const MIN_OUTAGE: u64 = 5_000;
/// How long a new leader needs to find that a node is unreachable, in ms.
const DETECTION: u64 = 15_000;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Clock {
    /// Wall time less cluster time.
    offset: u64,
    /// The cluster time until which rows may be stale, and the length of that outage.
    until: u64,
    outage: u64,
}

impl ReconcilePass<'_, '_, '_> {
    pub(crate) fn detect_outage(&mut self) {
        let (spec, now) = (self.spec, self.work.turn.now);
        if spec.failover_groups().all(|it| it.count < 2) {
            self.ledger.clock = None;
            return;
        }
        let offset = self.work.turn.wall().saturating_sub(now);
        let clock = self.ledger.clock.get_or_insert(Clock {
            offset,
            ..Clock::default()
        });
        if offset.abs_diff(clock.offset) < MIN_OUTAGE {
            return;
        }
        let length = offset.saturating_sub(std::mem::replace(&mut clock.offset, offset));
        if length == 0 {
            return;
        }
        let earlier = if now < clock.until { clock.outage } else { 0 };
        (clock.until, clock.outage) = (now + DETECTION, earlier + length);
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
        let clock = self
            .ledger
            .clock
            .as_ref()
            .filter(|it| self.work.turn.now < it.until)?;
        self.work.wake_at(clock.until);
        Some(clock.outage)
    }

    /// Whether a group's primary looks ready only by a report from before an outage.
    pub(crate) fn is_primary_unconfirmed(&mut self, group: &str) -> bool {
        let server = self.ledger.primary_server(self.spec, group);
        let row = server.and_then(|it| self.work.cluster.task(it.task?));
        let is_old = row
            .zip(self.ledger.clock.as_ref())
            .is_some_and(|(row, it)| row.state_since + DETECTION < it.until);
        is_old && self.recent_outage().is_some()
    }
}
