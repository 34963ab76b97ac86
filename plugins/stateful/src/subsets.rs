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
    #[serde(skip_serializing_if = "Option::is_none")]
    election: Option<Election>,
}

/// What proxies need to follow role checks without the kernel.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
struct Election {
    prefers_followers: bool,
    candidates: Vec<u32>,
    primary: Option<u32>,
    epoch: u64,
    followers: Vec<u32>,
}

impl ReconcilePass<'_, '_, '_> {
    /// If labels collide, a member wins over a role, and a role over a group.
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
        let mut add = |label: String, slots: Vec<u32>, includes_unready, election| {
            subsets.entry(label).or_insert(Subset {
                slots,
                includes_unready,
                election,
            });
        };
        for slot in groups().flat_map(members) {
            add(spec.member(slot), vec![slot], true, None);
        }
        for group in groups().filter(|it| it.primary.is_some()) {
            let lead = self.ledger.leads.get(&group.name);
            // Proxies cannot tell an agent's claims from those of another process on its port.
            let is_trusted = members(group).all(|it| !self.taken_ports.contains_key(&it));
            let mut add_role = |role: &str, slots: Vec<u32>, election: Option<Election>| {
                let election = election.filter(|_| is_trusted);
                add(
                    format!("{}-{role}", group.name),
                    slots.clone(),
                    false,
                    election.clone(),
                );
                add(role.to_owned(), slots, false, election);
            };
            if !spec.is_self_electing(&group.name) {
                // A promoted member's server from the previous epoch is still a follower.
                let server = self.ledger.primary_server(spec, &group.name);
                add_role(
                    "primary",
                    Vec::from_iter(server.and(lead).and_then(|it| it.primary)),
                    None,
                );
                continue;
            }
            let is_in_sync = |slot: &u32| {
                self.ledger
                    .members
                    .get(slot)
                    .is_some_and(|it| it.is_in_sync)
            };
            let mut election = Election {
                prefers_followers: false,
                candidates: members(group).collect(),
                primary: lead.and_then(|it| it.claim.and(it.primary)),
                epoch: lead.and_then(|it| it.claim).unwrap_or(0),
                followers: Vec::new(),
            };
            let primary = Vec::from_iter(election.primary);
            add_role("primary", primary.clone(), Some(election.clone()));
            (election.prefers_followers, election.followers) =
                (true, members(group).filter(is_in_sync).collect());
            let followers = Some(election.followers.clone()).filter(|it| !it.is_empty());
            add_role("followers", followers.unwrap_or(primary), Some(election));
        }
        for group in groups() {
            add(group.name.clone(), members(group).collect(), false, None);
        }
        if subsets.is_empty() {
            self.work.turn.discard(self.work.row.id, SUBSETS);
        } else {
            self.work.keep(SUBSETS, &subsets);
        }
    }
}
