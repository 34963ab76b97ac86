//! Publishes DNS names for the members, groups and primaries of a Stateful.
//!
//! The names are written in the same group as the ledger, so `primary` moves with the promotion.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::reconcile::ReconcilePass;
use crate::spec::Group;

/// The key from which the kernel reads a workload's subsets.
const SUBSETS: &str = "kelson.subsets";

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Subset {
    slots: Vec<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    includes_unready: bool,
}

impl ReconcilePass<'_, '_, '_> {
    /// If labels collide, a member wins over a primary, and a primary over a group.
    pub(crate) fn publish_subsets(&mut self) {
        let spec = self.spec;
        let has_ports = |group: &&Group| {
            spec.tasks_of(&group.name)
                .any(|it| !it.listed.ports.is_empty())
        };
        let groups = || spec.groups.iter().filter(has_ports);
        let members = |group: &Group| {
            self.ledger
                .members
                .range(spec.all_slots(&group.name))
                .map(|(slot, _)| *slot)
        };
        let mut subsets = BTreeMap::new();
        let mut add = |label: String, slots: Vec<u32>, includes_unready| {
            subsets.entry(label).or_insert(Subset {
                slots,
                includes_unready,
            });
        };
        for slot in groups().flat_map(members) {
            add(spec.member(slot), vec![slot], true);
        }
        for group in groups().filter(|it| it.primary.is_some()) {
            let primary = self.ledger.leads.get(&group.name).and_then(|it| it.primary);
            // A promoted member's server from the previous epoch is still a follower.
            let is_serving = self.ledger.primary_server(spec, &group.name).is_some();
            let slots = Vec::from_iter(primary.filter(|_| is_serving));
            add(format!("{}-primary", group.name), slots.clone(), false);
            add("primary".to_owned(), slots, false);
        }
        for group in groups() {
            add(group.name.clone(), members(group).collect(), false);
        }
        if subsets.is_empty() {
            self.work.turn.discard(self.work.row.id, SUBSETS);
        } else {
            self.work.keep(SUBSETS, &subsets);
        }
    }
}
