//! Spreads a workload's tasks over the zones of its agents, as a preference.
//!
//! *Flow:* the search hands over agents, best first, and each waits in the queue of its zone. The
//! best agent of all sets the preference score; among the zones whose first agent has that score,
//! the one with the fewest tasks is next. An agent without a zone is next whenever it is the best.
//! *Guarantees:* a full or ineligible zone blocks no other. Only the tasks of the demand's version
//! count, so the spread holds after a rollout.

use std::collections::BTreeSet;

use kelson_model::id::AgentId;
use kelson_model::placement::ZONE_ATTRIBUTE;
use kelson_scheduler_api::Placement;
use kelson_state::placement::{attribute, tasks_by_agent};

use super::search::SearchContext;

/// The largest workload that is balanced, because each of its demands counts all its tasks.
const MAX_TASKS: u64 = 2000;

/// The visited agents of one search, by zone.
pub(super) struct ZoneSpread {
    /// Sorted by name.
    zones: Vec<Zone>,
    /// The agents without a zone.
    others: BTreeSet<Candidate>,
    /// How many of the workload's tasks an agent takes before the search moves on.
    share: u32,
    /// The arrival counter of the queues.
    sequence: u32,
}

struct Zone {
    name: String,
    tasks: u32,
    agents: BTreeSet<Candidate>,
}

/// An agent in a queue. The best is the lowest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Candidate {
    /// Its tasks, or 0 while it has less than its share.
    load: u32,
    sequence: u32,
    score: u32,
    zone: Option<usize>,
    pub(super) agent: AgentId,
    /// Its tasks of the workload, of any version.
    pub(super) count: u32,
}

impl ZoneSpread {
    /// `None` if there is nothing to balance. The workload will have `whole` tasks.
    pub(super) fn new(context: &SearchContext<'_>, whole: u64, share: u32) -> Option<Self> {
        let names = context.capacities.zones();
        if names.len() < 2
            || context.demand.placement != Placement::Spread
            || !(2..=MAX_TASKS).contains(&whole)
        {
            return None;
        }
        let zone = |name: &String| Zone {
            name: name.clone(),
            tasks: 0,
            agents: BTreeSet::new(),
        };
        let mut this = Self {
            zones: names.map(zone).collect(),
            others: BTreeSet::new(),
            share,
            sequence: 0,
        };
        let placed = tasks_by_agent(context.state, context.demand, context.template);
        for (agent, count) in placed.iter().chain(context.offered.into_iter().flatten()) {
            this.add_tasks(context, *agent, *count);
        }
        Some(this)
    }

    /// Counts tasks in the zone of their agent.
    pub(super) fn add_tasks(&mut self, context: &SearchContext<'_>, agent: AgentId, count: u32) {
        let zone = self.zone_of(context, agent);
        if let Some(zone) = zone.and_then(|it| self.zones.get_mut(it)) {
            zone.tasks = zone.tasks.saturating_add(count);
        }
    }

    /// Queues an agent that has `count` of the workload's tasks.
    pub(super) fn enqueue(&mut self, context: &SearchContext<'_>, agent: AgentId, count: u32) {
        let capacity = context.capacities.get(agent);
        let score = capacity.and_then(|it| context.pools.score(context.pool, it));
        self.sequence = self.sequence.saturating_add(1);
        let candidate = Candidate {
            load: 0,
            sequence: self.sequence,
            score: score.unwrap_or(0),
            zone: self.zone_of(context, agent),
            agent,
            count: 0,
        };
        self.requeue(candidate, count);
    }

    /// Queues an agent with `added` more tasks. It keeps its place until it has its share.
    pub(super) fn requeue(&mut self, mut candidate: Candidate, added: u32) {
        candidate.count = candidate.count.saturating_add(added);
        if candidate.count >= self.share {
            self.sequence = self.sequence.saturating_add(1);
            (candidate.load, candidate.sequence) = (candidate.count, self.sequence);
        }
        self.queue(candidate.zone).insert(candidate);
    }

    /// Whether no unvisited agent, whose score is at most `ceiling`, could come before the next
    /// one.
    pub(super) fn is_decided(&self, ceiling: Option<u32>) -> bool {
        let Some((best, next)) = self.choose().filter(|(best, _)| best.load == 0) else {
            return false;
        };
        let Some(chosen) = next.zone.and_then(|it| self.zones.get(it)) else {
            return true;
        };
        let is_settled = |zone: &Zone| {
            zone.agents.first().is_some_and(|it| it.load == 0)
                || (zone.tasks, 0) >= (chosen.tasks, next.load)
        };
        ceiling.is_some_and(|it| it < best.score) || self.zones.iter().all(is_settled)
    }

    /// Takes the next agent out of its queue.
    pub(super) fn pop(&mut self) -> Option<Candidate> {
        let (_, next) = self.choose()?;
        self.queue(next.zone).pop_first()
    }

    /// The best agent regardless of zones, and the next one.
    fn choose(&self) -> Option<(Candidate, Candidate)> {
        let heads = self
            .zones
            .iter()
            .filter_map(|it| Some((it.tasks, *it.agents.first()?)));
        let all = heads.clone().map(|(_, it)| it);
        let best = all.chain(self.others.first().copied()).min()?;
        let peers = heads.filter(|(_, it)| best.zone.is_some() && it.score == best.score);
        Some((best, peers.min().map_or(best, |(_, it)| it)))
    }

    fn zone_of(&self, context: &SearchContext<'_>, agent: AgentId) -> Option<usize> {
        let name = attribute(context.state.agents.get(&agent)?, ZONE_ATTRIBUTE)?;
        self.zones
            .binary_search_by(|it| it.name.as_str().cmp(name))
            .ok()
    }

    fn queue(&mut self, zone: Option<usize>) -> &mut BTreeSet<Candidate> {
        match zone.and_then(|it| self.zones.get_mut(it)) {
            Some(zone) => &mut zone.agents,
            None => &mut self.others,
        }
    }
}
