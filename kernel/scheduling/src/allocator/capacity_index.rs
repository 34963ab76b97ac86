//! Indexes agents by free capacity, so that those that fit a task are found without a scan.
//!
//! *Flow:* each round first syncs the agents that changed. Offered capacity is deducted
//! immediately, until its turn ends and the state shows the result. *Guarantees:* an agent's
//! capacity is its free resources in the state, minus offers in flight and other namespaces'
//! reservations. *Limits:* the order reflects only the scarcer of CPU and memory. Other resources
//! and reservations are checked per agent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::placement::{NODE_ATTRIBUTE, ZONE_ATTRIBUTE};
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::{AgentCapacity, AgentRank, attribute};
use kelson_state::record::Agent;

/// The free capacity of all schedulable agents.
#[derive(Debug, Clone, Default)]
pub(crate) struct CapacityIndex {
    /// The agents as of the last sync.
    agents: OrdMap<AgentId, Arc<Agent>>,
    capacities: BTreeMap<AgentId, AgentCapacity>,
    /// Agents with a claim, which searches skip.
    claimed: BTreeMap<AgentId, AgentCapacity>,
    order: BTreeSet<AgentRank>,
    /// The indexed agents, by node name.
    by_node: BTreeMap<String, BTreeSet<AgentId>>,
    /// The number of indexed agents in each zone.
    zones: BTreeMap<String, usize>,
    /// The offers in flight, by agent.
    offered: BTreeMap<AgentId, Vec<OfferedCapacity>>,
    /// The agents on which each seat has offers in flight.
    offered_agents: BTreeMap<SeatId, BTreeSet<AgentId>>,
    /// Agents whose capacity must be recomputed.
    stale: BTreeSet<AgentId>,
    /// The number of capacity changes made by allocation.
    changes: u64,
    /// Seats for which capacity is set aside from others until their turns end.
    awaited: BTreeSet<SeatId>,
}

/// Capacity offered to a seat for a number of tasks of one template.
type OfferedCapacity = (Arc<SeatId>, Arc<TaskTemplate>, u32);

impl CapacityIndex {
    /// Updates the index from the current agents.
    pub(crate) fn sync(&mut self, agents: &OrdMap<AgentId, Arc<Agent>>) {
        let before = std::mem::replace(&mut self.agents, agents.clone());
        let mut stale = std::mem::take(&mut self.stale);
        stale.extend(before.diff(agents).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => *id,
            DiffItem::Update { new: (id, _), .. } => *id,
        }));
        for id in stale {
            self.refresh(id);
        }
    }

    fn refresh(&mut self, id: AgentId) {
        let agent = self.agents.get(&id).filter(|agent| agent.is_schedulable());
        let capacity = agent.map(|agent| {
            let mut capacity = AgentCapacity::new(Arc::clone(agent));
            for (seat, template, count) in self.offered.get(&id).into_iter().flatten() {
                capacity.take(template, *count, &seat.namespace);
            }
            capacity
        });
        let is_claimed = |capacity: &AgentCapacity| capacity.agent.claim.is_some();
        let (claimed, capacity) = match capacity {
            Some(capacity) if is_claimed(&capacity) => (Some(capacity), None),
            capacity => (None, capacity),
        };
        set(&mut self.claimed, id, claimed);
        let after = capacity.as_ref().map(AgentCapacity::rank);
        let agent = capacity
            .as_ref()
            .map(|capacity| Arc::clone(&capacity.agent));
        let before = set(&mut self.capacities, id, capacity);
        self.index_node(
            before.as_ref().map(|capacity| &*capacity.agent),
            agent.as_deref(),
        );
        let before = before.map(|capacity| capacity.rank());
        // A turn that launched all its offers leaves the rank unchanged.
        if before != after {
            if let Some(before) = before {
                self.order.remove(&before);
            }
            self.order.extend(after);
        }
    }

    /// Updates the node and zone indexes for an agent whose record was `before`.
    fn index_node(&mut self, before: Option<&Agent>, after: Option<&Agent>) {
        let place = |agent: &Agent| Some((attribute(agent, NODE_ATTRIBUTE)?.to_owned(), agent.id));
        let is_same = |before: &Agent, after: &Agent| {
            Arc::ptr_eq(&before.description, &after.description)
                && Arc::ptr_eq(&before.attributes, &after.attributes)
        };
        if before
            .zip(after)
            .is_some_and(|(before, after)| is_same(before, after))
        {
            return;
        }
        if let Some((node, id)) = before.and_then(place)
            && let Some(there) = self.by_node.get_mut(&node)
        {
            there.remove(&id);
            if there.is_empty() {
                self.by_node.remove(&node);
            }
        }
        if let Some((node, id)) = after.and_then(place) {
            self.by_node.entry(node).or_default().insert(id);
        }
        if let Some(zone) = before.and_then(|it| attribute(it, ZONE_ATTRIBUTE))
            && let Some((zone, count @ 2..)) = self.zones.remove_entry(zone)
        {
            self.zones.insert(zone, count - 1);
        }
        if let Some(zone) = after.and_then(|it| attribute(it, ZONE_ATTRIBUTE)) {
            *self.zones.entry(zone.to_owned()).or_default() += 1;
        }
    }

    /// The zones that have schedulable agents.
    pub(crate) fn zones(&self) -> impl ExactSizeIterator<Item = &String> {
        self.zones.keys()
    }

    /// The schedulable agents, by ascending free capacity.
    pub(crate) fn order(&self) -> &BTreeSet<AgentRank> {
        &self.order
    }

    /// The capacity of all schedulable agents without a claim.
    pub(crate) fn all(&self) -> impl Iterator<Item = &AgentCapacity> + Clone {
        self.capacities.values()
    }

    /// The capacity of the agents on a node.
    pub(super) fn on_node<'a>(
        &'a self,
        name: &str,
    ) -> impl Iterator<Item = &'a AgentCapacity> + use<'a> {
        let there = self.by_node.get(name).into_iter().flatten();
        there.filter_map(|agent| self.capacities.get(agent))
    }

    pub(crate) fn get(&self, agent: AgentId) -> Option<&AgentCapacity> {
        self.capacities.get(&agent)
    }

    /// The agents with free capacity reserved for a namespace.
    pub(crate) fn reserving_agents(
        &self,
        state: &State,
        namespace: &Namespace,
    ) -> BTreeSet<AgentId> {
        let reserving_agents = namespace
            .ancestors()
            .flat_map(|path| state.reservation_holders(path));
        let capacities = reserving_agents.filter_map(|agent| self.capacities.get(&agent.id));
        let capacities = capacities.filter(|capacity| capacity.has_reservation_for(namespace));
        capacities.map(|capacity| capacity.agent.id).collect()
    }

    /// An agent's capacity, with or without a claim.
    pub(crate) fn get_including_claimed(&self, agent: AgentId) -> Option<&AgentCapacity> {
        let capacity = self.capacities.get(&agent);
        capacity.or_else(|| self.claimed.get(&agent))
    }

    /// The capacity of the agents with a claim.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = &AgentCapacity> + Clone {
        self.claimed.values()
    }

    /// The capacity of the agents claimed for a demand.
    pub(super) fn claimed_for<'a>(
        &'a self,
        demand: &'a Demand,
    ) -> impl Iterator<Item = &'a AgentCapacity> {
        let is_eligible = move |capacity: &&AgentCapacity| {
            let claim = capacity.agent.claim.as_ref();
            claim.is_some_and(|claim| claim.is_for(demand))
                && demand.agent.is_none_or(|only| only == capacity.agent.id)
        };
        self.claimed().filter(is_eligible)
    }

    /// Changes an agent's capacity. Returns its old and new rank, if it is ranked.
    pub(super) fn change(
        &mut self,
        agent: AgentId,
        change: impl FnOnce(&mut AgentCapacity),
    ) -> Option<(AgentRank, AgentRank)> {
        if let Some(capacity) = self.claimed.get_mut(&agent) {
            change(capacity);
            return None;
        }
        let capacity = self.capacities.get_mut(&agent)?;
        self.changes += 1;
        let before = capacity.rank();
        change(capacity);
        let after = capacity.rank();
        self.order.remove(&before);
        self.order.insert(after);
        Some((before, after))
    }

    /// The number of capacity changes made by allocation.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Makes the next sync restore capacity that was deducted on these agents without an offer.
    pub(crate) fn invalidate(&mut self, agents: BTreeSet<AgentId>) {
        self.stale.extend(agents);
    }

    /// Records that capacity was set aside for a seat whose turn is in flight or about to start.
    pub(super) fn set_aside_for(&mut self, seat: &SeatId) {
        if !self.awaited.contains(seat) {
            self.awaited.insert(seat.clone());
        }
    }

    /// Whether capacity is set aside for any seat.
    pub(crate) fn has_set_aside(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Records the end of a seat's turn. Returns whether capacity was set aside for it.
    pub(crate) fn clear_set_aside(&mut self, seat: &SeatId) -> bool {
        self.awaited.remove(seat)
    }

    /// Records a seat's offers, whose capacity was deducted during allocation.
    pub(crate) fn hold_offers(&mut self, seat: &SeatId, offers: &[(Offer, Arc<TaskTemplate>)]) {
        if offers.is_empty() {
            return;
        }
        let holder = Arc::new(seat.clone());
        let offered_agents = self.offered_agents.entry(seat.clone()).or_default();
        for (offer, template) in offers {
            offered_agents.insert(offer.agent);
            let offered = self.offered.entry(offer.agent).or_default();
            offered.push((Arc::clone(&holder), Arc::clone(template), offer.count));
        }
    }

    /// Releases a seat's offers.
    pub(crate) fn release(&mut self, seat: &SeatId) {
        for agent in self.offered_agents.remove(seat).unwrap_or_default() {
            if let Some(offered) = self.offered.get_mut(&agent) {
                offered.retain(|(holder, ..)| **holder != *seat);
                if offered.is_empty() {
                    self.offered.remove(&agent);
                }
            }
            self.stale.insert(agent);
        }
    }
}

/// Sets or removes an agent's capacity, and returns the previous one.
fn set(
    capacities: &mut BTreeMap<AgentId, AgentCapacity>,
    agent: AgentId,
    capacity: Option<AgentCapacity>,
) -> Option<AgentCapacity> {
    match capacity {
        Some(capacity) => capacities.insert(agent, capacity),
        None => capacities.remove(&agent),
    }
}
