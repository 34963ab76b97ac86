//! Chooses a node for a member that will run more than its first task.
//!
//! *Flow*: the first task binds the member to a node permanently, and demand for a specific agent
//! ignores constraints such as `unique`. Offers are therefore requested, without launching, for the
//! long-running task that owns the volumes, or else for the first task. The first task starts on an
//! offered node once `node_fit.rs` finds that the rest fits. *Caveats*: that capacity is not
//! reserved in the meantime.

use std::collections::{BTreeMap, BTreeSet};

use kelson_sdk::serde_json::Value;
use kelson_sdk::{Span, field};
use serde::{Deserialize, Serialize};

use crate::launches::DueTask;
use crate::reconcile::{ReconcilePass, SPEC_READ_COST};
use crate::spec::{Goal, TaskType};

/// How long a first task waits for capacity on one node.
const NODE_TIMEOUT: Span = Span(10_000);
/// How long after the last attempt full nodes are skipped, and how many are remembered.
const FULL_NODE_BACKOFF: Span = Span(60_000);
const MAX_FULL_NODES: usize = 64;

/// The progress of the node search for one group.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeSearch {
    /// Each slot's candidate agent. `since` is the attempt's cluster time.
    pub(crate) tried: BTreeMap<u32, u32>,
    pub(crate) since: u64,
    /// The slots whose tasks are not yet known to fit on their candidate.
    pub(crate) unsure: BTreeSet<u32>,
    /// The agents that lacked capacity.
    tight: BTreeSet<u32>,
}

impl NodeSearch {
    /// The agent on which the first task of a member is to start.
    pub(crate) fn found(&self, slot: u32) -> Option<u32> {
        let agent = self.tried.get(&slot).copied();
        agent.filter(|_| !self.unsure.contains(&slot))
    }
}

/// A task's constraints that count other tasks, each with its keyword.
pub(crate) fn counting_constraints(task: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    let all = field!(placement.constraints).of(task).as_array();
    all.into_iter().flatten().filter_map(|constraint| {
        let is_set = |keyword: &&str| {
            constraint
                .get(keyword)
                .is_some_and(|it| it.is_number() || it.as_bool() == Some(true))
        };
        let keyword = ["unique", "maxPer", "groupBy", "cluster"]
            .into_iter()
            .find(is_set)?;
        Some((keyword, constraint))
    })
}

impl<'l> ReconcilePass<'l, '_, '_> {
    /// Assigns agents to members' first tasks, and removes those without one from `due`.
    pub(crate) fn choose_nodes(&mut self, due: &mut Vec<DueTask<'_>>) {
        let mut searches = std::mem::take(&mut self.ledger.searches);
        let spec = self.spec;
        for group in spec.groups.iter().map(|group| &group.name) {
            let binds = |it: &DueTask<'_>| {
                let stays = it.task.has_volumes() || it.task.goal == Goal::Running;
                stays && it.agent.is_none() && it.task.group == *group
            };
            let firsts: Vec<&DueTask<'_>> = due.iter().filter(|it| binds(it)).collect();
            let Some((deciding, place)) = self.placement_task(group, &firsts) else {
                continue;
            };
            let unplaced: Vec<DueTask<'_>> = due.extract_if(.., |it| binds(it)).collect();
            let mut search = searches.remove(group).unwrap_or_default();
            self.search(&mut search, (deciding, place), &unplaced);
            self.check_fit(&mut search, group, place);
            for mut first in unplaced {
                first.agent = search.found(first.slot);
                if first.agent.is_some() {
                    due.push(first);
                } else {
                    self.waits
                        .insert(first.slot, self.wait_reason(&first, deciding));
                }
            }
            self.ledger.searches.insert(group.clone(), search);
        }
    }

    /// The task whose placement decides the nodes of these members, or `None` if any offer will do.
    fn placement_task(&self, group: &str, firsts: &[&DueTask<'_>]) -> Option<(&'l TaskType, u32)> {
        let first = firsts.first()?.task;
        let mut tasks = self.spec.tasks_of(group);
        let volume_owner = tasks.find(|it| it.goal == Goal::Running && it.has_volumes());
        // The active specification does not apply to a member that restarts on an older generation.
        let is_older =
            |it: &&DueTask<'_>| it.generation.is_some_and(|it| it != self.ledger.generation);
        if volume_owner.is_none() && firsts.iter().any(is_older) {
            return None;
        }
        let (deciding, place) = self
            .spec
            .task_with_index(group, &volume_owner.unwrap_or(first).name)?;
        let has_more = |it: &&DueTask<'_>| {
            volume_owner.is_some_and(|volume_owner| volume_owner.name != it.task.name)
                || self.unstarted(it.slot).iter().any(|other| *other != place)
        };
        firsts.iter().any(has_more).then_some((deciding, place))
    }

    /// What a member without a node waits for.
    fn wait_reason(&self, first: &DueTask<'_>, deciding: &TaskType) -> String {
        let (name, shape) = (&deciding.name, &deciding.listed.template.shape);
        match first.task.name == *name || self.unstarted(first.slot).len() > 1 {
            true => format!("a node that fits all its tasks, including {name}: {shape}"),
            false => format!("a node that fits this task and {name}: {shape}"),
        }
    }

    /// The agents of members that have volumes but have not started the task that owns them. That
    /// capacity only looks free.
    fn reserved_agents(&mut self, (volume_owner, place): (&TaskType, u32)) -> Vec<u32> {
        let members = self
            .ledger
            .members
            .range(self.spec.slots(&volume_owner.group));
        let idle = members.filter(|(_, member)| {
            let record = member.tasks.get(&volume_owner.name);
            record.is_none_or(|it| it.launched.is_none())
        });
        let mut agents: Vec<u32> = idle
            .filter_map(|(slot, _)| *self.volume_nodes.get(slot)?)
            .collect();
        if !agents.is_empty() {
            self.work.spend(SPEC_READ_COST);
            let (read, place) = (
                self.work.turn.read,
                usize::try_from(place).unwrap_or_default(),
            );
            let whole = read
                .spec(self.work.row.id, self.ledger.generation)
                .unwrap_or_default();
            // These constraints already count the volumes, and `groupBy` needs all offers to be
            // used.
            if counting_constraints(field!(tasks[place]).of(&whole))
                .any(|(keyword, _)| keyword != "cluster")
            {
                agents.clear();
            }
        }
        agents
    }

    fn search(
        &mut self,
        search: &mut NodeSearch,
        volume_owner: (&TaskType, u32),
        unplaced: &[DueTask<'_>],
    ) {
        let reserved = self.reserved_agents(volume_owner);
        let (work, generation, (volume_owner, place)) =
            (&mut *self.work, self.ledger.generation, volume_owner);
        let waits = |slot: u32| unplaced.iter().any(|it| it.slot == slot);
        search.tried.retain(|slot, _| waits(*slot));
        search.unsure.retain(|slot| waits(*slot));
        // Try no further nodes in the meantime, because constraints count only existing volumes.
        if !search.tried.is_empty() && !work.has_passed(NODE_TIMEOUT, search.since) {
            return;
        }
        search.unsure.clear();
        let timed_out = std::mem::take(&mut search.tried);
        search.tight.extend(timed_out.into_values());
        let tight = search.tight.len();
        if tight > MAX_FULL_NODES || tight > 0 && work.has_passed(FULL_NODE_BACKOFF, search.since) {
            search.tight.clear();
        }
        let offers = work.offers_for(generation, place, None);
        let offers = offers.filter(|it| !search.tight.contains(&it.agent));
        let mut offers: Vec<_> = offers.collect();
        for agent in &reserved {
            if let Some(offer) = offers
                .iter_mut()
                .find(|it| it.count > 0 && it.agent == *agent)
            {
                offer.count -= 1;
            }
        }
        for first in unplaced {
            let own = self
                .spec
                .task_with_index(&first.task.group, &first.task.name);
            let own = own.map_or(place, |(_, own)| own);
            let is_feasible = |agent| work.turn.read.takes(agent, work.row.id, generation, own);
            if let Some(offer) = offers
                .iter_mut()
                .find(|it| it.count > 0 && is_feasible(it.agent))
            {
                offer.count -= 1;
                search.tried.insert(first.slot, offer.agent);
                search.unsure.insert(first.slot);
                search.since = work.turn.now;
            } else {
                break;
            }
        }
        if search.tried.is_empty() {
            let demand = work.demand(generation, place, None, unplaced.len() + reserved.len());
            demand.placement = volume_owner.listed.template.placement;
            // Otherwise tasks would be preempted on node after node for a member that fits on none.
            demand.spares_others = !search.tight.is_empty();
        }
    }
}
