//! Marks the volumes of each primary, so that a deleted Stateful comes back with the same one.
//!
//! The mark is a volume note that holds the group's name. The kernel retains it with the volumes
//! and returns it to the workload that adopts them.
//!
//! *Guarantees*: a mark is removed in the turn that takes the role from its member. Without a
//! mark, a user has to choose the primary.

use kelson_sdk::Work;

use crate::ledger::{Ledger, Member, PrimaryState, Stage};
use crate::reconcile::ReconcilePass;

const NOTE: &str = "kelson.volume-note/";

fn marked_slots(work: &Work<'_, '_>) -> Vec<u32> {
    let prefix = format!("of/{}/{NOTE}", work.row.id);
    let keys = work.turn.read.keys(&prefix, "");
    keys.iter()
        .filter_map(|key| key.strip_prefix(&prefix)?.parse().ok())
        .collect()
}

/// The verified primaries that have data and are not held, with their groups and slots.
fn primaries(ledger: &Ledger) -> impl Iterator<Item = (&String, u32, &Member)> {
    ledger.leads.iter().filter_map(|(group, lead)| {
        let (slot, member) = ledger.members.get_key_value(&lead.primary?)?;
        (member.has_data && member.hold.is_none() && !ledger.unverified.contains_key(group))
            .then_some((group, *slot, member))
    })
}

/// Removes the marks of members that are not such a primary.
pub(crate) fn discard_stale(work: &mut Work<'_, '_>, ledger: &Ledger) {
    for slot in marked_slots(work) {
        if primaries(ledger).all(|(_, primary, _)| primary != slot) {
            work.turn.discard(work.row.id, &format!("{NOTE}{slot}"));
        }
    }
}

/// Updates the marks from the ledger.
pub(crate) fn record(work: &mut Work<'_, '_>, ledger: &Ledger) {
    discard_stale(work, ledger);
    for (group, slot, member) in primaries(ledger) {
        // An unfinished step may be the promotion itself.
        if member.stage == Stage::Deployed && member.step.is_none() {
            work.keep(&format!("{NOTE}{slot}"), group);
        }
    }
}

impl ReconcilePass<'_, '_, '_> {
    /// Makes the marked members of a new Stateful its primaries.
    pub(crate) fn restore_primaries(&mut self) {
        if !self.ledger.members.is_empty() {
            return;
        }
        for slot in marked_slots(self.work) {
            if let Ok(Some(name)) = self.work.kept::<String>(&format!("{NOTE}{slot}"))
                && let Some(group) = self.spec.group_of(slot)
                && group.name == name
                && group.primary.is_some()
                && self.spec.wants(slot)
                && self.volume_nodes.contains_key(&slot)
            {
                self.ledger.leads.entry(name).or_insert(PrimaryState {
                    primary: Some(slot),
                    epoch: 1,
                    ..PrimaryState::default()
                });
            }
        }
    }
}
