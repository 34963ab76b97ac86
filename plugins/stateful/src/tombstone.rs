//! Records the primaries of a deleted Stateful, for a successor that adopts its volumes.
//!
//! *Guarantees*: a tombstone is deleted as soon as a Stateful of that name runs, so it never
//! predates a failover. Without a tombstone, a user has to identify the primary.

use std::collections::BTreeMap;

use kelson_sdk::{Work, serde_json};
use serde::{Deserialize, Serialize};

use crate::ledger::{Lead, Ledger, MOST_BYTES, Member, Stage};
use crate::look::Look;

#[derive(PartialEq, Serialize, Deserialize)]
struct Tombstone {
    workload: u64,
    /// The primary's slot, by group.
    primaries: BTreeMap<String, u32>,
}

/// Volumes are adopted by name, so the key has the name and not the workload ID.
fn key(work: &Work<'_, '_>) -> String {
    format!("shared/primaries/{}", work.name())
}

fn read(work: &Work<'_, '_>) -> Option<Tombstone> {
    serde_json::from_slice(&work.turn.read.state(&key(work))?).ok()
}

/// Writes the tombstone of a Stateful that is being deleted.
pub(crate) fn write(work: &mut Work<'_, '_>, ledger: &Ledger) {
    if ledger.leads.is_empty() || work.name().is_empty() {
        return;
    }
    // An unfinished step may be the promotion itself.
    let is_settled = |it: &Member| {
        it.has_data && it.stage == Stage::Deployed && it.step.is_none() && it.hold.is_none()
    };
    let primaries = ledger.leads.iter().filter_map(|(group, lead)| {
        let slot = lead.primary?;
        is_settled(ledger.members.get(&slot)?).then(|| (group.clone(), slot))
    });
    let tombstone = Tombstone {
        workload: work.row.id,
        primaries: primaries.collect(),
    };
    if read(work).is_none_or(|it| it != tombstone && it.workload <= tombstone.workload)
        && let Ok(bytes) = serde_json::to_vec(&tombstone)
    {
        let key = key(work);
        // A full state must not block the removal.
        if (key.len() + bytes.len()) as u64 + MOST_BYTES <= work.turn.read.state_left() {
            work.turn.set_state(&key, &bytes);
        }
    }
}

impl Look<'_, '_, '_> {
    /// Consumes the tombstone. A new Stateful keeps each primary whose volumes still exist.
    pub(crate) fn restore_primaries(&mut self) {
        let Some(tombstone) = read(self.work) else {
            return;
        };
        let key = key(self.work);
        self.work.turn.delete_state(&key);
        if !self.ledger.members.is_empty() {
            return;
        }
        for (name, slot) in tombstone.primaries {
            let group = self.spec.group_of(slot);
            let is_same = group.is_some_and(|it| it.name == name && it.primary.is_some());
            if is_same && self.spec.wants(slot) && self.homes.contains_key(&slot) {
                self.ledger.leads.entry(name).or_insert(Lead {
                    primary: Some(slot),
                    epoch: 1,
                    ..Lead::default()
                });
            }
        }
    }
}
