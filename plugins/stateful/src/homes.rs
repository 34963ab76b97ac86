//! Finds a machine for a member whose first task is not the one that keeps its volumes.
//!
//! *Flow*: the first task binds the member to a machine for good, and demand for one agent is not
//! held to `unique` and its like. So room is asked for the keeper, nothing is launched from that,
//! and the first task is started where it was offered. *Caveats*: that room is not held meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Span, field};
use serde::{Deserialize, Serialize};

use crate::launches::Due;
use crate::look::{Look, ROWS_OF_A_SPEC};
use crate::spec::{Goal, TaskType};

/// How long a first task waits for room on one machine.
const PATIENCE: Span = Span(10_000);
/// How long after the last try the machines that had none are left alone, and how many of them.
const REST: Span = Span(60_000);
const MOST_TIGHT: usize = 64;

/// How far the search is, for the members of one group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Search {
    /// The agent of which room is asked, by slot, and since which cluster time.
    tried: BTreeMap<u32, u32>,
    since: u64,
    /// The agents that had none.
    tight: BTreeSet<u32>,
}

/// The constraints of a task, as it is written, that count other tasks, each with its word.
pub(crate) fn counting(task: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    let all = field!(placement.constraints).of(task).as_array();
    all.into_iter().flatten().filter_map(|constraint| {
        let says = |word: &&str| {
            constraint
                .get(word)
                .is_some_and(|it| it.is_number() || it.as_bool() == Some(true))
        };
        let word = ["unique", "maxPer", "groupBy", "cluster"]
            .into_iter()
            .find(says)?;
        Some((word, constraint))
    })
}

impl Look<'_, '_, '_> {
    /// Names the agents of such first tasks, and takes those out of `due` that have none yet.
    pub(crate) fn find_homes(&mut self, due: &mut Vec<Due<'_>>) {
        let mut searches = std::mem::take(&mut self.ledger.searches);
        let tasks = self.spec.tasks.iter().zip(0..);
        for (keeper, place) in tasks.filter(|(it, _)| it.goal == Goal::Running && it.has_volumes())
        {
            let binds = |it: &Due<'_>| {
                let stays = it.task.has_volumes() || it.task.goal == Goal::Running;
                stays && it.agent.is_none() && it.task.group == keeper.group
            };
            if !due
                .iter()
                .any(|it| binds(it) && it.task.name != keeper.name)
            {
                continue;
            }
            let homeless: Vec<Due<'_>> = due.extract_if(.., |it| binds(it)).collect();
            let mut search = searches.remove(&keeper.group).unwrap_or_default();
            self.search(&mut search, (keeper, place), &homeless);
            for mut first in homeless {
                first.agent = search.tried.get(&first.slot).copied();
                if first.agent.is_some() {
                    due.push(first);
                } else {
                    let (name, shape) = (&keeper.name, &keeper.listed.template.shape);
                    let wait = format!("a machine for that and for {name}: {shape}");
                    self.waits.insert(first.slot, wait);
                }
            }
            self.ledger.searches.insert(keeper.group.clone(), search);
        }
    }

    /// The agent of each member that has volumes and no keeper yet: room there only looks free.
    fn promised(&mut self, (keeper, place): (&TaskType, u32)) -> Vec<u32> {
        let members = self.ledger.members.range(self.spec.slots(&keeper.group));
        let idle = members.filter(|(_, member)| {
            let record = member.tasks.get(&keeper.name);
            record.is_none_or(|it| it.launched.is_none())
        });
        let mut agents: Vec<u32> = idle
            .filter_map(|(slot, _)| *self.homes.get(slot)?)
            .collect();
        if !agents.is_empty() {
            self.work.spend(ROWS_OF_A_SPEC);
            let (read, place) = (
                self.work.turn.read,
                usize::try_from(place).unwrap_or_default(),
            );
            let whole = read
                .spec(self.work.row.id, self.ledger.generation)
                .unwrap_or_default();
            // These have counted the volumes already, and `groupBy` wants all offers taken.
            if counting(field!(tasks[place]).of(&whole)).any(|(word, _)| word != "cluster") {
                agents.clear();
            }
        }
        agents
    }

    fn search(&mut self, search: &mut Search, keeper: (&TaskType, u32), homeless: &[Due<'_>]) {
        let promised = self.promised(keeper);
        let (work, generation, (keeper, place)) = (&mut *self.work, self.ledger.generation, keeper);
        let waits = |slot: u32| homeless.iter().any(|it| it.slot == slot);
        search.tried.retain(|slot, _| waits(*slot));
        // No more are tried meanwhile: constraints count only the volumes that are there.
        if !search.tried.is_empty() && !work.has_passed(PATIENCE, search.since) {
            return;
        }
        let in_vain = std::mem::take(&mut search.tried);
        search.tight.extend(in_vain.into_values());
        let tight = search.tight.len();
        if tight > MOST_TIGHT || tight > 0 && work.has_passed(REST, search.since) {
            search.tight.clear();
        }
        let offers = work.offers_for(generation, place, None);
        let offers = offers.filter(|it| !search.tight.contains(&it.agent));
        let mut offers: Vec<_> = offers.collect();
        for agent in &promised {
            if let Some(offer) = offers
                .iter_mut()
                .find(|it| it.count > 0 && it.agent == *agent)
            {
                offer.count -= 1;
            }
        }
        for first in homeless {
            let own = self.spec.placed(&first.task.group, &first.task.name);
            let own = own.map_or(place, |(_, own)| own);
            let suits = |agent| work.turn.read.takes(agent, work.row.id, generation, own);
            if let Some(offer) = offers.iter_mut().find(|it| it.count > 0 && suits(it.agent)) {
                offer.count -= 1;
                search.tried.insert(first.slot, offer.agent);
                search.since = work.turn.now;
            } else {
                break;
            }
        }
        if search.tried.is_empty() {
            let demand = work.demand(generation, place, None, homeless.len() + promised.len());
            demand.placement = keeper.listed.template.placement;
            // Or others would give way on machine after machine, for a task that fits on none.
            demand.spares_others = !search.tight.is_empty();
        }
    }
}
