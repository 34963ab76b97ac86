//! Rooms: what agents have left, in an order in which those with room for a shape are found without
//! a look at all of them.
//!
//! *Flow:* each round first takes over what has changed on agents, whoever changed it. Room that is
//! offered is taken at once, and stays taken until the turn that it was offered to has ended; then
//! the state says what became of it. *Guarantees:* a room is what the state calls free, without
//! what is kept for turns under way, nor, for all others, what a namespace has reserved. *Caveats:*
//! whoever looks for room sees how scarce the scarcer one of cpus and memory is; anything else is
//! looked at where an agent is met, and so is what is reserved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::placement::MACHINE;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::{Place, Room, attribute};
use kelson_state::record::Agent;

/// What agents have left.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rooms {
    /// As of the last look.
    agents: OrdMap<AgentId, Arc<Agent>>,
    rooms: BTreeMap<AgentId, Room>,
    /// Those of agents that make room for somebody: no search finds them.
    claimed: BTreeMap<AgentId, Room>,
    order: BTreeSet<Place>,
    /// Agents that have a room, by their machine.
    machines: BTreeMap<String, BTreeSet<AgentId>>,
    /// What is kept for turns under way, by agent.
    kept: BTreeMap<AgentId, Vec<Kept>>,
    /// Where something is kept for a seat.
    places: BTreeMap<SeatId, BTreeSet<AgentId>>,
    /// Agents whose kept room has changed.
    stale: BTreeSet<AgentId>,
    /// How often a room has become another one while offers were cut.
    changes: u64,
    /// Seats for which room was left that others would have got, until their turns have ended.
    awaited: BTreeSet<SeatId>,
}

/// Room for so many tasks of a shape, for a seat.
type Kept = (Arc<SeatId>, Arc<TaskTemplate>, u32);

impl Rooms {
    /// Takes over how the agents are now.
    pub(crate) fn follow(&mut self, agents: &OrdMap<AgentId, Arc<Agent>>) {
        let before = std::mem::replace(&mut self.agents, agents.clone());
        let mut stale = std::mem::take(&mut self.stale);
        stale.extend(before.diff(agents).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) => *id,
            DiffItem::Update { new: (id, _), .. } => *id,
        }));
        for id in stale {
            self.renew(id);
        }
    }

    fn renew(&mut self, id: AgentId) {
        let agent = self.agents.get(&id).filter(|agent| agent.takes_tasks());
        let room = agent.map(|agent| {
            let mut room = Room::of(Arc::clone(agent));
            for (seat, template, count) in self.kept.get(&id).into_iter().flatten() {
                room.take(template, *count, &seat.namespace);
            }
            room
        });
        let is_claimed = |room: &Room| room.agent.claim.is_some();
        let (claimed, room) = match room {
            Some(room) if is_claimed(&room) => (Some(room), None),
            room => (None, room),
        };
        set(&mut self.claimed, id, claimed);
        let after = room.as_ref().map(Room::place);
        let agent = room.as_ref().map(|room| Arc::clone(&room.agent));
        let before = set(&mut self.rooms, id, room);
        self.note_machine(before.as_ref().map(|room| &*room.agent), agent.as_deref());
        let before = before.map(|room| room.place());
        // A turn that has launched what it was offered leaves what was expected of it.
        if before != after {
            if let Some(before) = before {
                self.order.remove(&before);
            }
            self.order.extend(after);
        }
    }

    /// Notes where an agent is that was known as `before`.
    fn note_machine(&mut self, before: Option<&Agent>, after: Option<&Agent>) {
        let place = |agent: &Agent| Some((attribute(agent, MACHINE)?.to_owned(), agent.id));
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
        if let Some((machine, id)) = before.and_then(place)
            && let Some(there) = self.machines.get_mut(&machine)
        {
            there.remove(&id);
            if there.is_empty() {
                self.machines.remove(&machine);
            }
        }
        if let Some((machine, id)) = after.and_then(place) {
            self.machines.entry(machine).or_default().insert(id);
        }
    }

    /// The agents that take tasks, the one with most room last.
    pub(crate) fn order(&self) -> &BTreeSet<Place> {
        &self.order
    }

    /// The rooms of all agents that take tasks.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Room> + Clone {
        self.rooms.values()
    }

    /// The rooms of the agents on a machine.
    pub(super) fn on_machine<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Room> + use<'a> {
        let there = self.machines.get(name).into_iter().flatten();
        there.filter_map(|agent| self.rooms.get(agent))
    }

    pub(crate) fn of(&self, agent: AgentId) -> Option<&Room> {
        self.rooms.get(&agent)
    }

    /// The agents that have room which is reserved for tasks of a namespace.
    pub(crate) fn keepers(&self, state: &State, namespace: &Namespace) -> BTreeSet<AgentId> {
        let keepers = namespace.around().flat_map(|path| state.keepers_of(path));
        let rooms = keepers.filter_map(|agent| self.rooms.get(&agent.id));
        let rooms = rooms.filter(|room| room.keeps_for(namespace));
        rooms.map(|room| room.agent.id).collect()
    }

    /// What an agent has left, whether it makes room for somebody or not.
    pub(crate) fn as_it_is(&self, agent: AgentId) -> Option<&Room> {
        let room = self.rooms.get(&agent);
        room.or_else(|| self.claimed.get(&agent))
    }

    /// The rooms of agents that make room for somebody.
    pub(crate) fn claimed(&self) -> impl Iterator<Item = &Room> + Clone {
        self.claimed.values()
    }

    /// The rooms of agents that make room for a demand.
    pub(super) fn claimed_for<'a>(&'a self, demand: &'a Demand) -> impl Iterator<Item = &'a Room> {
        let will_do = move |room: &&Room| {
            let claim = room.agent.claim.as_ref();
            claim.is_some_and(|claim| claim.is_for(demand))
                && demand.agent.is_none_or(|only| only == room.agent.id)
        };
        self.claimed().filter(will_do)
    }

    /// Changes what an agent has left; gives its places before and after, where it has one.
    pub(super) fn change(
        &mut self,
        agent: AgentId,
        change: impl FnOnce(&mut Room),
    ) -> Option<(Place, Place)> {
        if let Some(room) = self.claimed.get_mut(&agent) {
            change(room);
            return None;
        }
        let room = self.rooms.get_mut(&agent)?;
        self.changes += 1;
        let before = room.place();
        change(room);
        let after = room.place();
        self.order.remove(&before);
        self.order.insert(after);
        Some((before, after))
    }

    /// How often a room has become another one while offers were cut.
    pub(super) fn changes(&self) -> u64 {
        self.changes
    }

    /// Has room given back before the next look that was taken on agents and is kept for nobody.
    pub(crate) fn look_again(&mut self, agents: BTreeSet<AgentId>) {
        self.stale.extend(agents);
    }

    /// Notes that room was left for a seat whose turn is under way, or about to be.
    pub(super) fn leave_for(&mut self, seat: &SeatId) {
        if !self.awaited.contains(seat) {
            self.awaited.insert(seat.clone());
        }
    }

    /// Whether room was left for a seat whose turn has not ended.
    pub(crate) fn awaits_any(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Notes that the turn of a seat has ended; says whether room was left for it.
    pub(crate) fn await_no_more(&mut self, seat: &SeatId) -> bool {
        self.awaited.remove(seat)
    }

    /// Remembers for whom offered room is kept; it was taken when the offers were cut.
    pub(crate) fn keep(&mut self, seat: &SeatId, offers: &[(Offer, Arc<TaskTemplate>)]) {
        if offers.is_empty() {
            return;
        }
        let holder = Arc::new(seat.clone());
        let places = self.places.entry(seat.clone()).or_default();
        for (offer, template) in offers {
            places.insert(offer.agent);
            let kept = self.kept.entry(offer.agent).or_default();
            kept.push((Arc::clone(&holder), Arc::clone(template), offer.count));
        }
    }

    /// Lets go of what was kept for a seat.
    pub(crate) fn release(&mut self, seat: &SeatId) {
        for agent in self.places.remove(seat).unwrap_or_default() {
            if let Some(kept) = self.kept.get_mut(&agent) {
                kept.retain(|(holder, ..)| **holder != *seat);
                if kept.is_empty() {
                    self.kept.remove(&agent);
                }
            }
            self.stale.insert(agent);
        }
    }
}

/// Writes the room of an agent, or that it has none; gives the one before.
fn set(rooms: &mut BTreeMap<AgentId, Room>, agent: AgentId, room: Option<Room>) -> Option<Room> {
    match room {
        Some(room) => rooms.insert(agent, room),
        None => rooms.remove(&agent),
    }
}
