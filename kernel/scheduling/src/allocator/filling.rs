//! Progressive filling: chooses the seat that gets capacity next.
//!
//! *Flow:* for each priority, the seat furthest below its share is served repeatedly. An *absent*
//! seat, which has reached the per-turn offer limit or has a turn in flight, still joins the queue
//! once another seat would get capacity. Its part is set aside until its turn ends. *Guarantees:* a
//! seat's share depends on neither the size of its demand nor the timing of its turns. Capacity is
//! set aside only where the seat could use it. *Limits:* up to an eighth too much is set aside, and
//! only for the first [`MAX_REMAINDER_ROWS`] rows of a turn in flight. None is set aside for a seat
//! that is backing off, rate-limited or evaluated in parts, or for gangs, which use
//! `starvation.rs`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::priority::Priority;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::has_topology_constraints;

use super::capacity_index::CapacityIndex;
use super::starvation::Precedence;
use super::{Allocator, Declines, DemandAllocation, DemandCursors, Offers, Skipped};
use crate::fairness::{FairShareQueue, InFlightUsage};

/// The agent visits per seat after which its remaining demand is deferred: 100 unplaceable demands
/// on 1,000 agents.
const MAX_VISITS: usize = 100_000;
/// The fixed cost of a demand, in agent visits.
const VISITS_PER_DEMAND: usize = 20;
/// Maximum number of demand rows for which capacity is set aside during a turn.
const MAX_REMAINDER_ROWS: usize = MAX_TASKS_PER_SEAT as usize;

/// A seat's demand beyond the offers of its turn.
pub(crate) fn remaining_demand(demands: &[Demand], offers: &[Offer]) -> Vec<Demand> {
    let mut offered: BTreeMap<u64, u32> = BTreeMap::new();
    for offer in offers {
        *offered.entry(offer.key).or_default() += offer.count;
    }
    let rests = demands.iter().filter_map(|demand| {
        let has = offered.get(&demand.key).copied().unwrap_or(0);
        (demand.count > has).then(|| Demand {
            count: demand.count - has,
            ..demand.clone()
        })
    });
    rests.take(MAX_REMAINDER_ROWS).collect()
}

/// Computes offers for these seats, deducts them from `capacities`, and holds capacity for the
/// demand with precedence. `held` is the potential usage of turns in flight, and `declined` gives
/// the offers not to repeat. Without `progress`, all demands are evaluated, however many there are.
pub(crate) fn allocate_offers<'d>(
    state: &State,
    capacities: &mut CapacityIndex,
    precedence: &mut Precedence,
    seats: &BTreeMap<SeatId, Arc<Vec<Demand>>>,
    held: &InFlightUsage,
    mut progress: Option<&mut DemandCursors>,
    declined: impl Fn(&SeatId) -> Option<&'d dyn Declines>,
) -> Offers {
    let away = precedence.absent_holder(seats);
    let before = precedence.sizes();
    let max_visits = progress.as_ref().map_or(usize::MAX, |_| MAX_VISITS);
    let lists = seats.iter().chain(&away).map(|(seat, demands)| {
        let known = progress.as_deref().and_then(|progress| progress.get(seat));
        let evaluated = known.copied().unwrap_or(0);
        let list = SeatDemands {
            declined: declined(seat),
            max_visits,
            ..SeatDemands::new(state, seat, demands, precedence, evaluated)
        };
        (seat, list)
    });
    let lists: BTreeMap<&SeatId, SeatDemands<'_>> = lists.collect();
    let mut allocator = Allocator::new(state, capacities, precedence);
    allocator.is_holder_absent = !away.is_empty();
    let mut filling = Filling {
        queue: FairShareQueue::with_in_flight(state, lists.keys().copied(), held),
        asking: lists.values().filter(|it| it.role == Role::Asks).count(),
        has_absent: !held.remainders.is_empty(),
        are_absent_queued: false,
        offers: Offers::new(),
        lists,
        allocator,
    };
    if !filling.fill() {
        for (seat, rest) in &held.remainders {
            if !filling.lists.contains_key(seat) {
                let list = SeatDemands {
                    role: Role::Absent,
                    declined: declined(seat),
                    max_visits,
                    ..SeatDemands::new(state, seat, rest, filling.allocator.precedence, 0)
                };
                filling.lists.insert(seat, list);
                filling.queue.add_seat(state, seat, held);
            }
        }
        filling.are_absent_queued = true;
        filling.fill();
    }
    let (mut allocator, mut offers) = (filling.allocator, filling.offers);
    let mut choosing = Vec::new();
    for (seat, mut list) in filling.lists {
        list.finish_current(seat, &mut allocator, &mut offers);
        if !seats.contains_key(seat) {
            continue;
        }
        choosing.push((seat, list.count, list.choosing));
        if !list.is_continued {
            allocator
                .precedence
                .record_passed_over(state, seat, list.passed, &before);
        }
        if let Some(progress) = progress.as_deref_mut() {
            progress.remove(seat);
            if list.deferred > 0 {
                progress.insert(seat.clone(), list.total.saturating_sub(list.deferred));
            }
        }
    }
    // No other demand wants the remaining capacity.
    for (seat, mut count, allocations) in choosing {
        for mut allocation in allocations {
            let allowance = MAX_TASKS_PER_SEAT.saturating_sub(count);
            count += allocator.add_choices(&mut allocation, allowance);
            let offers = offers.entry(seat.clone()).or_default();
            offers.extend(allocation.offers());
        }
    }
    allocator.capacities.invalidate(allocator.held_back);
    offers
}

/// The seats of a round during allocation.
struct Filling<'a, 'c> {
    allocator: Allocator<'c>,
    queue: FairShareQueue,
    lists: BTreeMap<&'a SeatId, SeatDemands<'a>>,
    offers: Offers,
    /// How many seats may still be offered something.
    asking: usize,
    /// Whether any seat has demand but cannot get offers now.
    has_absent: bool,
    /// Whether those seats are queued. Usually no demand competes with them, so they cost nothing.
    are_absent_queued: bool,
}

impl<'a> Filling<'a, '_> {
    /// Serves all seats. Returns `false` if it stopped because absent seats must be queued first.
    fn fill(&mut self) -> bool {
        let mut ranks: BTreeMap<Priority, BTreeSet<&'a SeatId>> = BTreeMap::new();
        for (seat, list) in &self.lists {
            let alike = list.waiting.chunk_by(|one, next| one.rank == next.rank);
            let waiting = alike.filter_map(|alike| Some(alike.first()?.rank));
            for rank in waiting.chain(list.current.as_ref().map(|(rank, _)| *rank)) {
                ranks.entry(rank).or_default().insert(*seat);
            }
        }
        if ranks.len() > 1 {
            self.lists.keys().for_each(|seat| self.queue.remove(seat));
        }
        while let Some((rank, members)) = ranks.pop_last() {
            members.iter().for_each(|seat| self.queue.reinsert(seat));
            let precedence = &*self.allocator.precedence;
            if let Some(seat) = precedence.seat_of(self.allocator.state, rank)
                && self.lists.get(seat).is_some_and(|list| {
                    let mut waiting = list.waiting.iter();
                    waiting.any(|one| precedence.is_held_by(seat, one.demand.key))
                        || list
                            .current
                            .as_ref()
                            .is_some_and(|(_, allocation)| allocation.has_precedence)
                })
            {
                self.queue.set_precedence(seat, true);
            }
            while let Some(seat) = self.queue.first().filter(|_| self.asking > 0) {
                if !self.serve(&seat, rank) {
                    return false;
                }
            }
        }
        true
    }

    /// Serves the first seat until another is first. Returns `false` as [`Self::fill`] does.
    fn serve(&mut self, seat: &SeatId, rank: Priority) -> bool {
        let (allocator, queue) = (&mut self.allocator, &mut self.queue);
        let Some(list) = self.lists.get_mut(seat) else {
            queue.remove(seat);
            return true;
        };
        let (role, count, set_aside) = (list.role, list.count, list.set_aside);
        let is_queued = role == Role::Asks || self.are_absent_queued;
        let allocation = is_queued
            .then(|| list.first(allocator, seat, rank))
            .flatten();
        let Some(allocation) = allocation else {
            queue.set_precedence(seat, false);
            queue.remove(seat);
            self.asking -= usize::from(list.stops_asking());
            return true;
        };
        let shape = &allocation.template.resources;
        if !queue.set_next_request(seat, Some(shape)) {
            return true;
        }
        let allowance = MAX_TASKS_PER_SEAT.saturating_sub(count);
        let wanted = match (role, allocation.min_count) {
            (Role::Absent, _) => {
                // Use growing steps, or a million tasks would be placed one by one.
                let step = queue.quota_batch_size(seat, shape, allocation.left.min(set_aside / 8));
                queue.batch_size(seat, shape, allocation.left).max(step)
            }
            (_, 0 | 1) => queue.batch_size(seat, shape, allocation.left.min(allowance)),
            (_, least) => queue.quota_batch_size(seat, shape, least),
        };
        if self.has_absent
            && !self.are_absent_queued
            && wanted > 0
            && allocator.competes(allocation)
        {
            return false;
        }
        // Capacity is held only for its first demand.
        queue.set_precedence(seat, false);
        let placed = match role {
            Role::Absent => allocator.place(allocation, wanted),
            Role::Asks | Role::Served => allocator.serve(allocation, wanted),
        };
        if placed > 0 {
            queue.charge(seat, &allocation.template.resources.times(placed.into()));
        }
        let is_over = allocation.left == 0 || placed < wanted || wanted == 0;
        if placed < wanted && allocation.demand.agent.is_none() {
            list.visits += allocator.capacities.order().len();
        }
        if role == Role::Absent {
            list.set_aside = set_aside.saturating_add(placed);
        } else {
            list.count += placed;
        }
        let is_full = role == Role::Asks && list.count >= MAX_TASKS_PER_SEAT;
        if is_full && !is_over {
            list.requeue_current();
        }
        if is_over || is_full {
            list.finish_current(seat, allocator, &mut self.offers);
            queue.set_next_request(seat, None);
            self.asking -= usize::from(list.stops_asking());
            self.has_absent |= list.role == Role::Absent;
        }
        true
    }
}

/// A seat's role in the allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It receives offers.
    Asks,
    /// All its demand has been evaluated.
    Served,
    /// Capacity is set aside for it.
    Absent,
}

/// A demand that has not been evaluated.
struct Waiting<'a> {
    rank: Priority,
    demand: &'a Demand,
    /// The number of unplaced tasks.
    left: u32,
}

/// The demands of one seat.
struct SeatDemands<'a> {
    role: Role,
    /// In reverse order of service.
    waiting: Vec<Waiting<'a>>,
    declined: Option<&'a dyn Declines>,
    current: Option<(Priority, DemandAllocation<'a>)>,
    /// The placed demands that want additional choices.
    choosing: Vec<DemandAllocation<'a>>,
    /// How many tasks it is offered.
    count: u32,
    /// The number of tasks for which capacity is set aside.
    set_aside: u32,
    /// The demands that did not fit, each with the placement counter at that time.
    passed: Vec<(&'a Demand, u64)>,
    /// How many demands there are.
    total: usize,
    /// Whether an earlier round evaluated the first of them.
    is_continued: bool,
    /// The agent visits spent, and their limit.
    visits: usize,
    max_visits: usize,
    /// The cost of the current demand's pool, which is charged if nothing is placed.
    pool_visits: usize,
    /// The number of demands deferred to the next part.
    deferred: usize,
}

impl<'a> SeatDemands<'a> {
    /// Sorts the demands, skipping the first `evaluated`.
    fn new(
        state: &State,
        seat: &SeatId,
        demands: &'a [Demand],
        precedence: &Precedence,
        evaluated: usize,
    ) -> Self {
        let open = demands.iter().filter(|demand| demand.count > 0);
        let ranked = open.map(|demand| Waiting {
            rank: state.priority_of(demand.workload, demand.template),
            demand,
            left: demand.count,
        });
        let mut waiting: Vec<Waiting<'a>> = ranked.collect();
        waiting.sort_by_key(|Waiting { rank, demand, .. }| {
            let is_first = precedence.is_held_by(seat, demand.key);
            (*rank, is_first, demand.priority, Reverse(demand.key))
        });
        let total = waiting.len();
        let known = waiting.split_off(total.saturating_sub(evaluated));
        // The demand with precedence is evaluated in every round.
        let first = known.into_iter();
        waiting.extend(first.filter(|one| precedence.is_held_by(seat, one.demand.key)));
        Self {
            role: match waiting.is_empty() {
                true => Role::Served,
                false => Role::Asks,
            },
            waiting,
            declined: None,
            current: None,
            choosing: Vec::new(),
            count: 0,
            set_aside: 0,
            passed: Vec::new(),
            total,
            is_continued: evaluated > 0,
            visits: 0,
            max_visits: usize::MAX,
            pool_visits: 0,
            deferred: 0,
        }
    }

    /// The current demand at this priority.
    fn first(
        &mut self,
        allocator: &mut Allocator<'_>,
        seat: &SeatId,
        rank: Priority,
    ) -> Option<&mut DemandAllocation<'a>> {
        let is_absent = self.role == Role::Absent;
        while self.current.is_none() {
            let Waiting { demand, left, .. } = self.waiting.pop_if(|next| next.rank == rank)?;
            let is_late = self.visits >= self.max_visits;
            if is_absent && (is_late || demand.min_count() > 1) {
                continue;
            }
            if is_late {
                self.deferred += 1;
                if !allocator.precedence.is_held_by(seat, demand.key) {
                    continue;
                }
            }
            match allocator.begin(seat, demand) {
                Ok(mut allocation) => {
                    (allocation.declined, allocation.left) = (self.declined, left);
                    allocation.is_remainder = is_absent;
                    if is_absent && has_topology_constraints(&allocation.template) {
                        // These tasks are placed one by one.
                        allocation.left = left.min(MAX_TASKS_PER_SEAT);
                    }
                    self.current = Some((rank, allocation));
                }
                Err(Skipped::NoCapacity) if !is_absent => {
                    self.passed.push((demand, allocator.precedence.placed()));
                }
                Err(Skipped::NoCapacity | Skipped::Unlaunchable) => {}
            }
            self.visits += VISITS_PER_DEMAND;
            self.pool_visits = allocator.pools.take_visits();
            if self.current.is_none() {
                self.visits += self.pool_visits;
            }
        }
        self.current.as_mut().map(|(_, allocation)| allocation)
    }

    /// Requeues the rest of the current demand as the next one.
    fn requeue_current(&mut self) {
        let rest = self.current.as_ref().map(|(rank, allocation)| Waiting {
            rank: *rank,
            demand: allocation.demand,
            left: allocation.left,
        });
        self.waiting.extend(rest);
    }

    /// Updates the role between demands. Returns whether the seat has just stopped receiving
    /// offers.
    fn stops_asking(&mut self) -> bool {
        if self.role != Role::Asks {
            return false;
        }
        if self.waiting.is_empty() {
            self.role = Role::Served;
        } else if self.count >= MAX_TASKS_PER_SEAT {
            self.role = Role::Absent;
        }
        self.role != Role::Asks
    }

    /// Finishes the current demand.
    fn finish_current(
        &mut self,
        seat: &SeatId,
        allocator: &mut Allocator<'_>,
        offers: &mut Offers,
    ) {
        let Some((_, allocation)) = self.current.take() else {
            return;
        };
        if allocation.is_passed_over {
            self.passed
                .push((allocation.demand, allocator.precedence.placed()));
        }
        if allocation.allocated.is_empty() {
            self.visits += self.pool_visits;
            return;
        }
        let template = &allocation.template;
        if has_topology_constraints(template) || !template.placement.preferences.is_empty() {
            let row = (allocation.demand.workload, allocation.demand.template);
            let known = allocator.topology_offers.entry(row).or_default();
            for (agent, count) in &allocation.allocated {
                *known.entry(*agent).or_default() += count;
            }
        }
        if self.role == Role::Absent {
            allocator.held_back.extend(allocation.allocated.keys());
            allocator.capacities.set_aside_for(seat);
            return;
        }
        let offers = offers.entry(seat.clone()).or_default();
        offers.extend(allocation.offers());
        if allocation.may_choose() {
            self.choosing.push(allocation);
        }
    }
}
