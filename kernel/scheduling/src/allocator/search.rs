//! Finds the best agents for the tasks of one demand.
//!
//! *Flow:* a pool is traversed once: from the emptiest agent for `spread`, and from the fullest
//! that may fit for `pack`. Spread tasks go first to agents with less than 2% of the workload, each
//! taking that much at once, and then to those with the fewest. Agents with a reservation for the
//! namespace come before all others, in the same order, until it is used. With `groupBy`, each
//! attribute value has its own *lane* of agents, reserving ones first, and the lane with the fewest
//! tasks is next. Otherwise `zone_spread.rs` balances spread tasks over zones. *Guarantees:* a
//! rejected agent is not revisited, so a demand costs at most its tasks plus one visit per agent.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Placement};
use kelson_state::State;
use kelson_state::placement::{
    AgentCapacity, AgentRank, Matchers, TopologyConstraints, has_topology_constraints, scalar_size,
};

use super::Declines;
use super::capacity_index::CapacityIndex;
use super::pools::{PoolId, Pools};
use super::self_anti_affinity::SelfAntiAffinity;
use super::zone_spread::ZoneSpread;

/// The minimum number of agents over which a workload is spread, if possible. One task per agent
/// would cost the kernel, the network and the agents a message for each task.
const MIN_SPREAD_AGENTS: u64 = 50;

/// The inputs of a search.
pub(super) struct SearchContext<'a> {
    pub(super) state: &'a State,
    pub(super) demand: &'a Demand,
    pub(super) namespace: &'a Namespace,
    pub(super) template: &'a TaskTemplate,
    pub(super) capacities: &'a CapacityIndex,
    pub(super) pools: &'a Pools,
    pub(super) pool: &'a PoolId,
    /// Whether each agent is filled completely, regardless of the strategy.
    pub(super) is_remainder: bool,
    /// The offers not to repeat to the seat.
    pub(super) declined: Option<&'a dyn Declines>,
    /// The placements of other rows for the same template in this round.
    pub(super) offered: Option<&'a BTreeMap<AgentId, u32>>,
}

impl<'a> SearchContext<'a> {
    /// The pool's agents that are not under pressure, best first.
    pub(super) fn eligible(&self) -> impl Iterator<Item = &'a AgentCapacity> + Clone + use<'a> {
        let capacities = self.capacities;
        let order = self.pools.order(capacities, self.pool).into_iter();
        let best_first = order.flat_map(|order| order.iter().rev());
        best_first
            .filter_map(move |(.., agent)| capacities.get(agent.0))
            .filter(|it| it.agent.pressure().is_none())
    }

    /// The topology constraints. Claimed agents are in no pool but still count.
    pub(super) fn domains(&self) -> TopologyConstraints {
        if !has_topology_constraints(self.template) {
            return TopologyConstraints::default();
        }
        let mut claimed: Vec<&AgentCapacity> = self.capacities.claimed().collect();
        if !claimed.is_empty() {
            let rules = &self.template.placement;
            let matchers = Matchers::new(self.state, Some(self.namespace), rules);
            claimed.retain(|it| it.agent.pressure().is_none() && matchers.matches(&it.agent));
        }
        let eligible = self.eligible().chain(claimed);
        TopologyConstraints::with_offers(
            self.state,
            self.demand,
            self.template,
            self.offered,
            eligible,
        )
    }
}

/// Agents by their number of the workload's tasks, then by arrival.
type AgentQueue = BTreeSet<(u32, u32, AgentId)>;

/// The progress of the search for one demand.
pub(super) struct Search {
    /// The last rank visited in the pool.
    at: Option<AgentRank>,
    /// The minimum scalar capacity of an agent that fits.
    min_size: u64,
    /// Agents with a reservation for the namespace, each with its task count. `spread` sorts them
    /// by the count at which the search moves on, then by preference; `pack` by preference, then by
    /// free capacity.
    reserving: BTreeSet<(u32, u32, AgentId, u32)>,
    visited: BTreeSet<AgentId>,
    /// Visited agents that have tasks of the workload.
    revisit: AgentQueue,
    /// The arrival counter of the queues.
    sequence: u32,
    /// The agent that was packed last.
    current: Option<AgentId>,
    /// How many of the workload's tasks an agent takes before the search moves on.
    share: u32,
    /// An agent that has fewer than that, with its count.
    begun: Option<(u32, AgentId)>,
    /// The index's change counter when the traversal last started.
    changes: u64,
    lanes: Option<Lanes>,
    /// Places the first tasks, while there are unoccupied attribute values.
    anti_affinity: Option<SelfAntiAffinity>,
    zones: Option<ZoneSpread>,
    domains: TopologyConstraints,
    /// Agents that may refuse a task again, used only as a last resort.
    suspect: Vec<AgentId>,
    has_found: bool,
    has_other_obstacle: bool,
}

/// Agents by the value of the `groupBy` attribute.
struct Lanes {
    lanes: Vec<Lane>,
    /// The lanes that still have agents, by task count.
    open: BTreeSet<(u32, usize)>,
    skew: u32,
    /// The maximum tasks per lane, imposed by lanes without agents.
    ceiling: u32,
}

/// The agents of one value.
#[derive(Default)]
struct Lane {
    /// Those with a reservation for the namespace.
    reserving: AgentQueue,
    others: AgentQueue,
}

/// The lowest rank with this preference score.
fn last_of(score: u32) -> AgentRank {
    (score, 0, Reverse(AgentId(u64::MAX)))
}

/// The task count at which the search leaves an agent that has `count` now.
fn next_stop(count: u32, share: u32) -> u32 {
    if count < share {
        share
    } else {
        count.saturating_add(share)
    }
}

/// How many tasks would use an agent's reservation for the namespace.
fn reserved_count(context: &SearchContext<'_>, agent: AgentId) -> u32 {
    let wanted = &context.template.resources;
    let capacity = context.capacities.get(agent);
    capacity.map_or(0, |capacity| {
        capacity.count_using_reservation(wanted, context.namespace)
    })
}

impl Search {
    /// Starts a search in the demand's pool.
    pub(super) fn new(context: &SearchContext<'_>) -> Self {
        let (state, demand, template) = (context.state, context.demand, context.template);
        let reserving = context
            .capacities
            .reserving_agents(state, context.namespace);
        let mut domains = context.domains();
        let lanes = domains.take_even().map(|(domain, skew)| {
            let mut lanes: BTreeMap<&str, Lane> = BTreeMap::new();
            for (place, capacity) in (1..).zip(context.eligible()) {
                let Some(value) = capacity.attribute(&domain.attribute) else {
                    continue;
                };
                let (count, place) = match context.demand.placement {
                    Placement::Spread => (state.live_at(demand.workload, capacity.agent.id), place),
                    Placement::Pack => (0, u32::MAX - place),
                };
                let lane = lanes.entry(value).or_default();
                let queue = lane.queue(reserving.contains(&capacity.agent.id));
                queue.insert((count, place, capacity.agent.id));
            }
            Lanes::new(&domain.counts, &mut lanes, skew)
        });
        let whole = state.counts_of(demand.workload).live + u64::from(demand.count);
        let share = u32::try_from((whole / MIN_SPREAD_AGENTS).max(1)).ok();
        let share = share.filter(|_| !context.is_remainder).unwrap_or(u32::MAX);
        let reserving = reserving.into_iter().filter_map(|agent| {
            let capacity = context.capacities.get(agent)?;
            let place = u32::MAX - context.pools.score(context.pool, capacity)?;
            let count = state.live_at(demand.workload, agent);
            let (first, then) = match context.demand.placement {
                Placement::Spread => (next_stop(count, share), place),
                Placement::Pack => (place, capacity.headroom_for(context.namespace)),
            };
            Some((first, then, agent, count))
        });
        let reserving = reserving.collect();
        let may_prefer = lanes.is_none() && !context.is_remainder;
        Self {
            anti_affinity: may_prefer.then(|| SelfAntiAffinity::new(context)).flatten(),
            zones: may_prefer
                .then(|| ZoneSpread::new(context, whole, share))
                .flatten(),
            share,
            begun: None,
            at: None,
            min_size: scalar_size(&template.resources),
            reserving,
            visited: BTreeSet::new(),
            revisit: AgentQueue::new(),
            sequence: u32::MAX / 2,
            current: None,
            changes: context.capacities.changes(),
            lanes,
            domains,
            suspect: Vec::new(),
            has_found: false,
            has_other_obstacle: false,
        }
    }

    /// Finds an agent for up to `max` tasks.
    pub(super) fn next(&mut self, context: &SearchContext<'_>, max: u32) -> Option<(AgentId, u32)> {
        let found =
            self.warm_agent(context)
                .or_else(|| match (&self.lanes, context.demand.placement) {
                    (Some(_), _) => self.next_of_lanes(context),
                    (None, Placement::Spread) => self.next_spread(context, max),
                    (None, Placement::Pack) => self.next_packed(context, max),
                });
        let found = found.or_else(|| {
            let is_last_resort = !self.has_found;
            let agent = self.suspect.pop().filter(|_| is_last_resort)?;
            Some((agent, 1))
        })?;
        self.has_found = true;
        if let Some(capacity) = context.capacities.get(found.0) {
            self.domains.add_task(capacity);
        }
        if let Some(zones) = &mut self.zones {
            zones.add_tasks(context, found.0, found.1);
        }
        Some(found)
    }

    /// For the first task of a start from zero, an agent that has the images. Preferences and the
    /// namespace's reservations come first.
    fn warm_agent(&mut self, context: &SearchContext<'_>) -> Option<(AgentId, u32)> {
        let (state, workload) = (context.state, context.demand.workload);
        if self.has_found || context.offered.is_some_and(|it| !it.is_empty()) {
            return None;
        }
        let warm = &state.object_of(workload)?.scale.as_ref()?.warm_agents;
        // Lanes count their own placements, which matters only if more follow.
        if self.lanes.is_some() && context.demand.count > 1
            || state.live_tasks_of(workload).any(|it| it.stop().is_none())
        {
            return None;
        }
        let score = |capacity| context.pools.score(context.pool, capacity);
        let best = score(context.eligible().next()?);
        let is_reserved = |agent| reserved_count(context, agent) > 0;
        let has_reservation = self.reserving.iter().any(|it| is_reserved(it.2));
        let agent = warm.iter().copied().find(|agent| {
            let capacity = context.capacities.get(*agent);
            capacity.is_some_and(|it| it.agent.claim.is_none() && score(it) == best)
                && (!has_reservation || is_reserved(*agent))
                && self.count_on(context, *agent, 1) > 0
        })?;
        self.visited.insert(agent);
        Some(self.give(agent, 0, 1))
    }

    /// Whether an agent can be offered as an additional choice. Topology constraints leave no
    /// choice.
    pub(super) fn could_take(&mut self, context: &SearchContext<'_>, agent: AgentId) -> bool {
        let capacity = context.capacities.get(agent);
        self.lanes.is_none()
            && self.domains.is_empty()
            && self.count_on(context, agent, 1) > 0
            && capacity.is_some_and(|capacity| context.pools.has(context.pool, capacity))
    }

    /// Whether no agent has the resources, in which case no larger task fits either.
    pub(super) fn lacks_only_capacity(&self) -> bool {
        !self.has_found && !self.has_other_obstacle && self.lanes.is_none()
    }

    /// How many tasks fit on an agent, up to `max`. A result of 0 is final.
    fn count_on(&mut self, context: &SearchContext<'_>, agent: AgentId, max: u32) -> u32 {
        // Topology constraints are evaluated task by task.
        let max = if self.domains.is_empty() { max } else { 1 };
        let Some(capacity) = context.capacities.get(agent) else {
            return 0;
        };
        if !capacity.has_resources(&context.template.resources, context.namespace) {
            return 0;
        }
        self.has_other_obstacle = true;
        let count = capacity.count_fitting(context.template, max, context.namespace);
        let is_declined =
            |declined: &dyn Declines| declined.has(context.demand.key, &capacity.agent);
        if count == 0
            || !context
                .state
                .conditions_allow(&capacity.agent, context.demand)
            || context.declined.is_some_and(is_declined)
            || !self.domains.allow(&capacity.agent)
        {
            return 0;
        }
        if !capacity.is_clear_for(context.template, context.state.time) {
            self.suspect.push(agent);
            return 0;
        }
        count
    }

    /// Queues an agent that has `count` of the workload's tasks.
    fn enqueue(&mut self, count: u32, agent: AgentId) {
        self.sequence = self.sequence.saturating_add(1);
        self.revisit.insert((count, self.sequence, agent));
    }

    /// The next reserving agent, with a batch limited to its reservation. Once that is used up, it
    /// is an ordinary agent.
    fn next_reserving(&mut self, context: &SearchContext<'_>, max: u32) -> Option<(AgentId, u32)> {
        while let Some((stop, place, agent, count)) = self.reserving.pop_first() {
            let kept = reserved_count(context, agent);
            if kept > 0 {
                let given = self.count_on(context, agent, max.min(stop - count).min(kept));
                if given > 0 {
                    let has = count.saturating_add(given);
                    let stop = next_stop(has, self.share);
                    self.reserving.insert((stop, place, agent, has));
                    return Some((agent, given));
                }
                self.visited.insert(agent);
            } else if count > 0 {
                self.visited.insert(agent);
                self.enqueue(count, agent);
            }
        }
        None
    }

    /// Places one task where it meets a preference against the workload's own tasks.
    fn next_unoccupied(&mut self, context: &SearchContext<'_>) -> Option<(AgentId, u32)> {
        let mut preferences = self.anti_affinity.take()?;
        let agent = preferences.take(context.state, |it| self.count_on(context, it, 1) > 0)?;
        self.anti_affinity = Some(preferences);
        self.visited.insert(agent);
        self.enqueue(1, agent);
        Some((agent, 1))
    }

    fn next_spread(&mut self, context: &SearchContext<'_>, max: u32) -> Option<(AgentId, u32)> {
        let reserved = self.next_reserving(context, max);
        if let Some((preferences, (agent, count))) = self.anti_affinity.as_mut().zip(reserved) {
            preferences.occupy(context.state, agent, count);
        }
        if let Some(found) = reserved.or_else(|| self.next_unoccupied(context)) {
            return Some(found);
        }
        if let Some(mut zones) = self.zones.take() {
            let found = self.next_zoned(context, &mut zones, max);
            self.zones = Some(zones);
            return found;
        }
        if let Some((count, agent)) = self.begun.take() {
            let given = self.count_on(context, agent, max.min(self.share - count));
            if given > 0 {
                return Some(self.give(agent, count, given));
            }
        }
        while let Some(agent) = self.step_down(context) {
            // An agent that has taken tasks reappears lower in the order.
            if !self.visited.insert(agent) {
                continue;
            }
            let count = context.state.live_at(context.demand.workload, agent);
            if count >= self.share {
                self.enqueue(count, agent);
                continue;
            }
            let given = self.count_on(context, agent, max.min(self.share - count));
            if given > 0 {
                return Some(self.give(agent, count, given));
            }
        }
        while let Some((count, _, agent)) = self.revisit.pop_first() {
            let given = self.count_on(context, agent, max.min(self.share));
            if given > 0 {
                self.enqueue(count.saturating_add(given), agent);
                return Some((agent, given));
            }
        }
        None
    }

    /// The next agent of the zone with the fewest tasks. It visits only as many agents as it needs
    /// to know that one.
    fn next_zoned(
        &mut self,
        context: &SearchContext<'_>,
        zones: &mut ZoneSpread,
        max: u32,
    ) -> Option<(AgentId, u32)> {
        let used = std::mem::take(&mut self.revisit).into_iter();
        let used = used.map(|(count, _, agent)| (count, agent));
        for (count, agent) in used.chain(self.begun.take()) {
            zones.enqueue(context, agent, count);
        }
        loop {
            while !zones.is_decided(self.at.map(|(score, ..)| score))
                && let Some(agent) = self.step_down(context)
            {
                if self.visited.insert(agent) {
                    let count = context.state.live_at(context.demand.workload, agent);
                    zones.enqueue(context, agent, count);
                }
            }
            let candidate = zones.pop()?;
            let batch = next_stop(candidate.count, self.share) - candidate.count;
            let given = self.count_on(context, candidate.agent, max.min(batch));
            if given > 0 {
                zones.requeue(candidate, given);
                return Some((candidate.agent, given));
            }
        }
    }

    /// Records a placement on an agent that had less than its share.
    fn give(&mut self, agent: AgentId, had: u32, given: u32) -> (AgentId, u32) {
        let has = had + given;
        if has < self.share {
            self.begun = Some((has, agent));
        } else {
            self.enqueue(has, agent);
        }
        (agent, given)
    }

    /// The next agent by descending capacity, while that may suffice.
    fn step_down(&mut self, context: &SearchContext<'_>) -> Option<AgentId> {
        let order = context.pools.order(context.capacities, context.pool)?;
        loop {
            let next = match self.at {
                Some(at) => order.range(..at).next_back(),
                None => order.last(),
            };
            let (score, amount, agent) = *next?;
            if amount >= self.min_size {
                self.at = Some((score, amount, agent));
                return Some(agent.0);
            }
            self.at = Some(last_of(score));
        }
    }

    fn next_packed(&mut self, context: &SearchContext<'_>, max: u32) -> Option<(AgentId, u32)> {
        if self.reserving.is_empty()
            && let Some(found) = self.next_unoccupied(context)
        {
            return Some(found);
        }
        self.anti_affinity = None;
        loop {
            while let Some(agent) = self.next_to_pack(context) {
                let count = self.count_on(context, agent, max);
                if count > 0 {
                    self.current = Some(agent);
                    return Some((agent, count));
                }
            }
            // An agent that has since taken other tasks has moved behind the cursor.
            let changes = context.capacities.changes();
            if self.changes == changes {
                return None;
            }
            (self.changes, self.at) = (changes, None);
        }
    }

    /// The last packed agent while it has capacity, then reserving agents, then all others.
    fn next_to_pack(&mut self, context: &SearchContext<'_>) -> Option<AgentId> {
        let current = self.current.take();
        let keeper = || self.reserving.pop_first().map(|(_, _, agent, _)| agent);
        current.or_else(keeper).or_else(|| self.step_up(context))
    }

    /// The next agent by ascending capacity, starting from the minimum that may fit.
    fn step_up(&mut self, context: &SearchContext<'_>) -> Option<AgentId> {
        let order = context.pools.order(context.capacities, context.pool)?;
        let first = |score| Bound::Included((score, self.min_size, Reverse(AgentId(u64::MAX))));
        let (mut score, mut from) = match self.at {
            Some(at) => (at.0, Bound::Excluded(at)),
            None => {
                let score = order.last()?.0;
                (score, first(score))
            }
        };
        loop {
            let upto = Bound::Included((score, u64::MAX, Reverse(AgentId(0))));
            if let Some(next) = order.range((from, upto)).next() {
                self.at = Some(*next);
                return Some(next.2.0);
            }
            score = order.range(..last_of(score)).next_back()?.0;
            from = first(score);
        }
    }

    fn next_of_lanes(&mut self, context: &SearchContext<'_>) -> Option<(AgentId, u32)> {
        let mut lanes = self.lanes.take()?;
        let mut found = None;
        while let Some(lane) = lanes.next() {
            found = self.first_in(context, lane);
            if found.is_some() {
                lanes.add_task();
                break;
            }
            lanes.close();
        }
        self.lanes = Some(lanes);
        found.map(|agent| (agent, 1))
    }

    /// The first agent of a lane that fits, which is then requeued.
    fn first_in(&mut self, context: &SearchContext<'_>, lane: &mut Lane) -> Option<AgentId> {
        loop {
            let keeper = lane.reserving.pop_first();
            let is_reserving = keeper.is_some();
            let (count, sequence, agent) = keeper.or_else(|| lane.others.pop_first())?;
            if is_reserving && reserved_count(context, agent) == 0 {
                lane.others.insert((count, sequence, agent));
            } else if self.count_on(context, agent, 1) > 0 {
                let place = match context.demand.placement {
                    Placement::Spread => {
                        self.sequence = self.sequence.saturating_add(1);
                        (count.saturating_add(1), self.sequence, agent)
                    }
                    Placement::Pack => (count, sequence, agent),
                };
                lane.queue(is_reserving).insert(place);
                return Some(agent);
            }
        }
    }
}

impl Lane {
    fn queue(&mut self, is_reserving: bool) -> &mut AgentQueue {
        if is_reserving {
            &mut self.reserving
        } else {
            &mut self.others
        }
    }
}

impl Lanes {
    /// A lane for each value, with the tasks that it has.
    fn new(counts: &BTreeMap<String, u32>, known: &mut BTreeMap<&str, Lane>, skew: u32) -> Self {
        let mut lanes = Self {
            lanes: Vec::new(),
            open: BTreeSet::new(),
            skew,
            ceiling: u32::MAX,
        };
        for (at, (value, count)) in counts.iter().enumerate() {
            lanes.open.insert((*count, at));
            let lane = known.remove(value.as_str()).unwrap_or_default();
            lanes.lanes.push(lane);
        }
        lanes
    }

    /// The lane with the fewest tasks, if it may take more.
    fn next(&mut self) -> Option<&mut Lane> {
        let (count, lane) = *self.open.first()?;
        if count >= self.ceiling {
            return None;
        }
        self.lanes.get_mut(lane)
    }

    /// Counts one more task in that lane.
    fn add_task(&mut self) {
        if let Some((count, lane)) = self.open.pop_first() {
            self.open.insert((count.saturating_add(1), lane));
        }
    }

    /// Closes that lane, which has no agent left.
    fn close(&mut self) {
        if let Some((count, _)) = self.open.pop_first() {
            self.ceiling = self.ceiling.min(count.saturating_add(self.skew));
        }
    }
}
