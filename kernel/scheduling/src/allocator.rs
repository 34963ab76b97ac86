//! The allocator, which computes offers for demand.
//!
//! *Flow:* demand is served by descending priority across all seats. Within a priority, the seat
//! furthest below its weighted share gets capacity for its first demand until another seat is
//! further below. This repeats until nothing fits or all demand is met. The remaining capacity goes
//! to schedulers that want to choose among more agents than they need.
//!
//! *Guarantees:*
//! - A round's offers never overlap, so turns can run in parallel and no launch is rejected for
//!   lack of capacity.
//! - A template's constraints hold across all of its offers, except that demand pinned to one agent
//!   ignores topology constraints.
//! - The result depends only on the state, the offers in flight and the demand that has precedence.
//! - A gang is offered capacity for all of its tasks or none.
//!
//! *Limits:*
//! - A declined agent is not offered again for that demand until its capacity or the demand
//!   changes. The caller remembers declines.
//! - A seat with very many unplaceable demands is evaluated in parts over several rounds, so that
//!   it delays no other.
//! - Device shares fit in the order offered. If several demands on one agent launch in another
//!   order, the last may be rejected, as may a task whose disk a volume has since grown into.
//!
//! `filling.rs` picks the next seat, `capacity_index.rs` orders agents by free capacity, `pools.rs`
//! filters them by constraints, and `search.rs` finds agents for one demand. `starvation.rs` picks
//! the demand for which `gangs.rs` holds capacity, and `backfill.rs` uses agents on which a
//! preemption is in progress. Constraints and victim selection are in [`kelson_state::placement`].

mod backfill;
mod capacity_index;
mod filling;
mod gangs;
mod pools;
mod search;
mod self_anti_affinity;
mod starvation;
mod zone_spread;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::demand::MAX_CHOICES;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::{
    AgentCapacity, awaited_agent, demanded_template, has_topology_constraints, is_still_eligible,
    may_launch, scalar_size,
};
use kelson_state::record::Agent;

use self::pools::{PoolId, Pools};
use self::search::{Search, SearchContext};

pub(crate) use self::capacity_index::CapacityIndex;
pub(crate) use self::filling::{allocate_offers, remaining_demand};
pub(crate) use self::gangs::count_placeable;
pub(crate) use self::starvation::{Precedence, count_on_empty_agents};

/// The number of demands evaluated so far, for seats that have too many for one round.
pub(crate) type DemandCursors = BTreeMap<SeatId, usize>;

/// Offers by seat, each with its template.
pub(crate) type Offers = BTreeMap<SeatId, Vec<(Offer, Arc<TaskTemplate>)>>;

/// The declined offers that must not be repeated to a seat.
pub(crate) trait Declines {
    /// Whether an agent's current capacity was declined for a demand row.
    fn has(&self, key: u64, agent: &Agent) -> bool;
}

impl<F: Fn(AgentId) -> bool> Declines for F {
    fn has(&self, _: u64, agent: &Agent) -> bool {
        self(agent.id)
    }
}

/// The progress of one demand during allocation.
struct DemandAllocation<'a> {
    demand: &'a Demand,
    declined: Option<&'a dyn Declines>,
    namespace: Namespace,
    /// Whether its namespace has reservations.
    has_reserved: bool,
    template: Arc<TaskTemplate>,
    pool: PoolId,
    /// Whether capacity is only set aside for it. It then takes whole agents, so each is visited
    /// once.
    is_remainder: bool,
    left: u32,
    /// How many tasks must fit simultaneously; 0 once they have.
    min_count: u32,
    /// Whether it has precedence.
    has_precedence: bool,
    /// Whether too few tasks were placed for lack of capacity.
    is_passed_over: bool,
    /// The agents claimed for it. In this round it uses only those.
    claimed: Vec<AgentId>,
    /// Whether agents claimed for others have capacity for it, as a last resort.
    may_backfill: bool,
    search: Option<Search>,
    allocated: BTreeMap<AgentId, u32>,
}

/// Why a demand is not searched for.
enum Skipped {
    /// No launch could be accepted.
    Unlaunchable,
    /// No agent has capacity.
    NoCapacity,
}

impl DemandAllocation<'_> {
    /// Whether it gets more agents than it needs. Gangs, pinned demand and demand with claims do
    /// not.
    fn may_choose(&self) -> bool {
        let demand = self.demand;
        let is_free = demand.agent.is_none() && demand.together.is_none();
        demand.choices > 0 && is_free && self.claimed.is_empty()
    }

    /// Whether its scheduler has declined this capacity.
    fn has_declined(&self, capacity: &AgentCapacity) -> bool {
        let declined = self.declined;
        declined.is_some_and(|declined| declined.has(self.demand.key, &capacity.agent))
    }

    /// The offers for its allocated capacity.
    fn offers(&self) -> impl Iterator<Item = (Offer, Arc<TaskTemplate>)> + '_ {
        self.allocated.iter().map(move |(agent, count)| {
            let offer = Offer {
                key: self.demand.key,
                workload: self.demand.workload,
                generation: self.demand.generation,
                template: self.demand.template,
                agent: *agent,
                count: *count,
            };
            (offer, Arc::clone(&self.template))
        })
    }
}

/// The state of one round's allocation.
struct Allocator<'a> {
    state: &'a State,
    capacities: &'a mut CapacityIndex,
    pools: Pools,
    /// Sizes that no longer fit on any agent of a pool, with the namespace if it has reservations.
    /// Capacity only shrinks during a round, so a thousand waiting demands cost no more than one.
    unplaceable: Vec<(PoolId, Option<Namespace>, Resources)>,
    precedence: &'a mut Precedence,
    /// Whether the demand that has precedence cannot be offered anything now.
    is_holder_absent: bool,
    /// The capacity of agents before a gang's tentative placement.
    tried: BTreeMap<AgentId, AgentCapacity>,
    /// Agents whose capacity is held without an offer.
    held_back: BTreeSet<AgentId>,
    /// The placements of earlier rows with topology constraints or preferences, by workload and
    /// template.
    topology_offers: BTreeMap<(WorkloadId, u32), BTreeMap<AgentId, u32>>,
}

impl<'a> Allocator<'a> {
    /// Maximum number of cached unplaceable sizes.
    const MAX_UNPLACEABLE: usize = 16;

    fn new(
        state: &'a State,
        capacities: &'a mut CapacityIndex,
        precedence: &'a mut Precedence,
    ) -> Self {
        Self {
            state,
            capacities,
            pools: Pools::default(),
            unplaceable: Vec::new(),
            precedence,
            is_holder_absent: false,
            tried: BTreeMap::new(),
            held_back: BTreeSet::new(),
            topology_offers: BTreeMap::new(),
        }
    }

    /// Starts allocating for a demand, unless it can be skipped.
    fn begin<'d>(
        &mut self,
        seat: &SeatId,
        demand: &'d Demand,
    ) -> Result<DemandAllocation<'d>, Skipped> {
        let min_count = demand.min_count();
        if min_count > MAX_TASKS_PER_SEAT || !may_launch(self.state, seat, demand) {
            return Err(Skipped::Unlaunchable);
        }
        let template = demanded_template(self.state, demand).ok_or(Skipped::Unlaunchable)?;
        if awaited_agent(self.state, demand, &template).is_some() {
            return Err(Skipped::Unlaunchable);
        }
        let (wanted, namespace) = (&template.resources, &seat.namespace);
        let offered = self
            .topology_offers
            .get(&(demand.workload, demand.template));
        let suits = |capacity: &&AgentCapacity| {
            is_still_eligible(self.state, demand, &template, &capacity.agent, offered)
        };
        let claimed = self.capacities.claimed_for(demand).filter(suits);
        let claimed = claimed.map(|capacity| {
            let count = capacity.count_fitting(&template, min_count, namespace);
            (capacity.agent.id, count)
        });
        let claimed = claimed.filter(|(_, count)| *count > 0);
        let (mut claimed, places): (Vec<AgentId>, Vec<u32>) = claimed.unzip();
        if places.iter().sum::<u32>() < min_count {
            claimed.clear();
        }
        let mut with_claims = self.capacities.claimed();
        let may_backfill =
            min_count <= 1 && with_claims.any(|it| it.has_resources(wanted, namespace));
        let has_precedence = self.precedence.is_held_by(seat, demand.key);
        // The demand with precedence may need agents to be emptied.
        let is_usual = claimed.is_empty() && !may_backfill && !has_precedence;
        let has_reserved = self.state.has_reservations(namespace);
        let reserved = has_reserved.then_some(namespace);
        // Skip the search if even the emptiest agent is too small.
        let max = self.capacities.order().last().map_or(0, |(_, max, _)| *max);
        if is_usual && !has_reserved && scalar_size(wanted) > max {
            return Err(Skipped::NoCapacity);
        }
        let pool =
            self.pools
                .get_or_create(self.state, self.capacities, namespace, &template.placement);
        let mut unplaceable = self.unplaceable.iter();
        let mut is_unplaceable = || {
            unplaceable.any(|(known, whose, shape)| {
                *known == pool && whose.as_ref() == reserved && wanted.fits(shape)
            })
        };
        if is_usual && is_unplaceable() {
            return Err(Skipped::NoCapacity);
        }
        Ok(DemandAllocation {
            demand,
            declined: None,
            namespace: namespace.clone(),
            has_reserved,
            template,
            pool,
            is_remainder: false,
            left: demand.count,
            min_count,
            has_precedence,
            is_passed_over: false,
            claimed,
            may_backfill,
            search: None,
            allocated: BTreeMap::new(),
        })
    }

    /// Places up to `wanted` tasks of a demand, and returns how many.
    fn place(&mut self, allocation: &mut DemandAllocation<'_>, wanted: u32) -> u32 {
        if !allocation.claimed.is_empty() {
            return self.place_in_claimed(allocation, wanted);
        }
        let placed = self.place_in_free(allocation, wanted);
        if placed < wanted && allocation.may_backfill {
            return placed + self.place_by_backfill(allocation, wanted - placed);
        }
        placed
    }

    /// Places tasks on agents without a claim.
    fn place_in_free(&mut self, allocation: &mut DemandAllocation<'_>, wanted: u32) -> u32 {
        if let Some(agent) = allocation.demand.agent {
            let count = self.count_on(allocation, agent, wanted);
            if count > 0 {
                self.allocate(allocation, agent, count);
            }
            return count;
        }
        let search = allocation.search.take();
        let mut search = search.unwrap_or_else(|| Search::new(&self.search_context(allocation)));
        let mut placed = 0;
        while placed < wanted {
            let Some((agent, count)) =
                search.next(&self.search_context(allocation), wanted - placed)
            else {
                if search.lacks_only_capacity() && self.unplaceable.len() < Self::MAX_UNPLACEABLE {
                    let shape = allocation.template.resources.clone();
                    let reserved = allocation
                        .has_reserved
                        .then(|| allocation.namespace.clone());
                    self.unplaceable
                        .push((allocation.pool.clone(), reserved, shape));
                }
                break;
            };
            self.allocate(allocation, agent, count);
            placed += count;
        }
        allocation.search = Some(search);
        placed
    }

    /// How many tasks of a pinned demand fit on its agent, up to `max`.
    fn count_on(&self, allocation: &DemandAllocation<'_>, agent: AgentId, max: u32) -> u32 {
        let is_eligible = |capacity: &&AgentCapacity| {
            self.pools.has(&allocation.pool, capacity)
                && !allocation.has_declined(capacity)
                && self
                    .state
                    .conditions_allow(&capacity.agent, allocation.demand)
        };
        let capacity = self.capacities.get(agent).filter(is_eligible);
        capacity.map_or(0, |capacity| {
            capacity.count_fitting(&allocation.template, max, &allocation.namespace)
        })
    }

    /// Whether a task of this demand would get capacity that others may want too.
    fn competes(&self, allocation: &DemandAllocation<'_>) -> bool {
        let context = self.search_context(allocation);
        allocation.claimed.is_empty()
            && match allocation.demand.agent {
                Some(agent) => self.count_on(allocation, agent, 1) > 0,
                None => Search::new(&context).next(&context, 1).is_some(),
            }
    }

    /// The inputs of the agent search for a demand.
    fn search_context<'g>(&'g self, allocation: &'g DemandAllocation<'_>) -> SearchContext<'g> {
        let demand = allocation.demand;
        SearchContext {
            state: self.state,
            demand,
            namespace: &allocation.namespace,
            template: &allocation.template,
            capacities: self.capacities,
            pools: &self.pools,
            pool: &allocation.pool,
            is_remainder: allocation.is_remainder,
            declined: allocation.declined,
            offered: self
                .topology_offers
                .get(&(demand.workload, demand.template)),
        }
    }

    /// Offers one task on each of up to `max` additional agents, and returns how many. It takes the
    /// first that fit, so that these fill up and others stay empty for large tasks.
    fn add_choices(&mut self, allocation: &mut DemandAllocation<'_>, max: u32) -> u32 {
        let has = std::mem::take(&mut allocation.allocated);
        let wanted = usize::try_from(allocation.demand.choices.min(MAX_CHOICES)).unwrap_or(0);
        let max = usize::try_from(max).unwrap_or(0);
        let context = self.search_context(allocation);
        let mut search = Search::new(&context);
        // This filter alone skips most of a full cluster.
        let capacities = self.capacities.all();
        let others = capacities.filter(|capacity| {
            capacity.has_resources(&allocation.template.resources, &allocation.namespace)
        });
        let others = others.map(|capacity| capacity.agent.id);
        let others = others.filter(|agent| !has.contains_key(agent));
        let others = others.filter(|agent| search.could_take(&context, *agent));
        let others: Vec<AgentId> = others
            .take(wanted.saturating_sub(has.len()).min(max))
            .collect();
        let mut allocated = 0;
        for agent in others {
            self.allocate(allocation, agent, 1);
            allocated += 1;
        }
        allocated
    }

    /// Places tasks on the agents claimed for them.
    fn place_in_claimed(&mut self, allocation: &mut DemandAllocation<'_>, wanted: u32) -> u32 {
        // The placement of one task constrains the next, however much capacity was freed.
        let wanted = if has_topology_constraints(&allocation.template)
            && allocation.demand.agent.is_none()
        {
            wanted.min(u32::from(allocation.allocated.is_empty()))
        } else {
            wanted
        };
        let mut placed = 0;
        for agent in allocation.claimed.clone() {
            let capacity = self.capacities.get_including_claimed(agent);
            let count = capacity
                .filter(|capacity| !allocation.has_declined(capacity))
                .map_or(0, |capacity| {
                    capacity.count_fitting(
                        &allocation.template,
                        wanted - placed,
                        &allocation.namespace,
                    )
                });
            if count > 0 {
                self.allocate(allocation, agent, count);
                placed += count;
            }
        }
        placed
    }

    /// Allocates capacity for `count` tasks on an agent.
    fn allocate(&mut self, allocation: &mut DemandAllocation<'_>, agent: AgentId, count: u32) {
        if allocation.min_count > 1
            && !allocation.has_precedence
            && let Some(capacity) = self.capacities.get_including_claimed(agent)
        {
            self.tried.entry(agent).or_insert_with(|| capacity.clone());
        }
        self.change(agent, |capacity| {
            capacity.take(&allocation.template, count, &allocation.namespace);
        });
        *allocation.allocated.entry(agent).or_default() += count;
        allocation.left = allocation.left.saturating_sub(count);
    }

    /// Changes an agent's free capacity, and updates the pools.
    fn change(&mut self, agent: AgentId, change: impl FnOnce(&mut AgentCapacity)) {
        if let Some((before, after)) = self.capacities.change(agent, change) {
            self.pools.update_rank(before, after);
        }
    }
}
