//! Rooms: what agents have left, in an order in which those with room for a shape are found without
//! a look at all of them.
//!
//! *Flow:* each round first takes over what has changed on agents, whoever changed it. Room that is
//! offered is taken at once, and stays taken until the turn that it was offered to has ended; then
//! the state says what became of it. *Guarantees:* a room is what the state calls free, without
//! what is kept for turns under way, nor, for all others, what a namespace has reserved. *Caveats:*
//! whoever looks for room sees how scarce the scarcer one of cpus and memory is; anything else is
//! looked at where an agent is met, and so is what is reserved.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::agent::PortRange;
use kelson_model::id::AgentId;
use kelson_model::namespace::Reservation;
use kelson_model::object::Namespace;
use kelson_model::placement::MACHINE;
use kelson_model::resources::{Amount, Others, Resources};
use kelson_model::template::TaskTemplate;
use kelson_model::time::ClusterTime;

use crate::devices::FreeDevices;
use crate::port::{Demand, Offer, SeatId};
use crate::record::{Agent, HeldDevice};
use crate::state::{State, kept_from, note_use};

/// So many bytes of memory are as much as a thousandth of a cpu: 4 GiB go with one.
const MEMORY_OF_A_MILLI_CPU: u64 = (4 << 30) / 1000;

/// An agent among others: how many preferences it meets, how much it has left, and which it is. The
/// best comes last, and of equal ones the oldest.
pub(super) type Place = (u32, u64, Reverse<AgentId>);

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

/// What one agent has left.
#[derive(Debug, Clone)]
pub(crate) struct Room {
    pub(crate) agent: Arc<Agent>,
    free: Resources,
    free_ports: u32,
    /// Ports asked for by their number that are kept for others.
    kept_ports: BTreeSet<u16>,
    /// Devices that are kept for others.
    kept_devices: Vec<HeldDevice>,
    /// The most that is free of one device of each sort, whatever is kept: whoever needs more is
    /// turned away at a glance.
    largest: Others,
    /// What is reserved there, with what of that is taken.
    reservations: Vec<Reservation>,
}

/// How much there is, by whichever of cpus and memory is scarcer. Whatever fits into something has
/// no more than it.
pub(super) fn amount(resources: &Resources) -> u64 {
    let by_memory = resources.memory.0 / MEMORY_OF_A_MILLI_CPU;
    resources.cpus.0.min(by_memory)
}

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
    pub(super) fn order(&self) -> &BTreeSet<Place> {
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
    pub(super) fn keepers(&self, state: &State, namespace: &Namespace) -> BTreeSet<AgentId> {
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
    pub(super) fn claimed(&self) -> impl Iterator<Item = &Room> + Clone {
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

impl Room {
    /// What the tasks of an agent leave.
    pub(super) fn of(agent: Arc<Agent>) -> Self {
        Self {
            free: agent.free(),
            free_ports: agent.free_ports(),
            kept_ports: BTreeSet::new(),
            kept_devices: Vec::new(),
            largest: FreeDevices::of(&agent).largest(),
            reservations: agent.reservations.clone(),
            agent,
        }
    }

    /// What an agent would have without any tasks.
    pub(super) fn of_empty(agent: &Agent) -> Self {
        let mut empty = Agent {
            used: Resources::default(),
            used_ports: Default::default(),
            used_devices: Default::default(),
            ..agent.clone()
        };
        for one in &mut empty.reservations {
            one.used = Resources::default();
        }
        Self::of(Arc::new(empty))
    }

    pub(super) fn place(&self) -> Place {
        (0, amount(&self.open_to(None)), Reverse(self.agent.id))
    }

    /// What tasks of a namespace may take; where none is named, what those of any may.
    pub(super) fn open_to(&self, namespace: Option<&Namespace>) -> Cow<'_, Resources> {
        if self.reservations.is_empty() {
            return Cow::Borrowed(&self.free);
        }
        let kept = kept_from(&self.reservations, &self.free, namespace);
        Cow::Owned(self.free.minus(&kept))
    }

    /// How much is left for tasks of a namespace.
    pub(super) fn left_for(&self, namespace: &Namespace) -> u32 {
        u32::try_from(amount(&self.open_to(Some(namespace)))).unwrap_or(u32::MAX)
    }

    /// Whether there is more for tasks of a namespace than for those of any.
    pub(super) fn keeps_for(&self, namespace: &Namespace) -> bool {
        self.open_to(Some(namespace)) != self.open_to(None)
    }

    /// How many tasks of this size in a namespace take some of what is kept for them.
    pub(super) fn count_kept(&self, wanted: &Resources, namespace: &Namespace) -> u32 {
        if self.reservations.is_empty() {
            return 0;
        }
        let kept = self.open_to(Some(namespace)).minus(&self.open_to(None));
        let parts = kept.parts_of(wanted).filter(|(_, wanted)| *wanted > 0);
        let counts = parts.map(|(kept, wanted)| kept.div_ceil(wanted));
        u32::try_from(counts.max().unwrap_or(0)).unwrap_or(u32::MAX)
    }

    /// The value of an attribute of the agent.
    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        attribute(&self.agent, name)
    }

    /// Whether there is room for these in a namespace, whatever else is asked for.
    pub(super) fn has_resources(&self, wanted: &Resources, namespace: &Namespace) -> bool {
        self.open_to(Some(namespace)).fits(wanted)
    }

    /// For how many tasks of this size in a namespace there would be room beside what `stays`, up
    /// to `most`; none where there is room for one as it is.
    pub(super) fn could_have(
        &self,
        wanted: &Resources,
        most: u32,
        namespace: &Namespace,
        stays: &Resources,
    ) -> u32 {
        if self.has_resources(wanted, namespace) {
            return 0;
        }
        let all = self.agent.most_for(namespace).minus(stays);
        u32::try_from(all.count_of(wanted, most.into())).unwrap_or(most)
    }

    /// Takes all that is left for tasks of a namespace; what is reserved for others stays theirs.
    pub(super) fn close(&mut self, namespace: &Namespace) {
        self.free = kept_from(&self.reservations, &self.free, Some(namespace));
        self.reservations
            .retain(|one| !namespace.is_within(&one.namespace));
    }

    /// For how many tasks of this shape in a namespace there is room, up to `most`.
    pub(super) fn count_of(
        &self,
        template: &TaskTemplate,
        most: u32,
        namespace: &Namespace,
    ) -> u32 {
        let is_too_small = |(name, largest): (&Arc<str>, Amount)| {
            largest < template.resources.others.of(name).min(Amount::ONE)
        };
        if self.largest.iter().any(is_too_small) {
            return 0;
        }
        let open = self.open_to(Some(namespace));
        let by_amount = open.count_of(&template.resources, most.into());
        let most = u32::try_from(by_amount).unwrap_or(most);
        let given = self.pick_devices(&template.resources, most, namespace);
        let most = most.min(given.map_or(u32::MAX, |(count, _)| count));
        if most == 0 || template.ports.is_empty() {
            return most;
        }
        let is_used = |port: u16| {
            self.agent.used_ports.contains_key(&port) || self.kept_ports.contains(&port)
        };
        let range = self.agent.description.ports;
        if !has_free_ports(template, range, self.free_ports, is_used) {
            return 0;
        }
        if template.ports.iter().any(|port| port.port.is_some()) {
            return 1;
        }
        let each = u32::try_from(template.ports.len()).unwrap_or(u32::MAX);
        most.min(self.free_ports / each)
    }

    /// Whether nothing is known against a task of this shape: the machine starts tasks, and has its
    /// ports without one that something else there was seen to use.
    pub(super) fn is_clear_for(&self, template: &TaskTemplate, now: ClusterTime) -> bool {
        let agent = &self.agent;
        if agent.unfit_until > now {
            return false;
        }
        if template.ports.is_empty() || agent.taken_ports.is_empty() {
            return true;
        }
        let seen = agent.taken_ports.iter();
        let is_strange =
            |port: &u16, until: &ClusterTime| *until > now && !agent.used_ports.contains_key(port);
        let strange: BTreeSet<u16> = seen
            .filter(|(port, until)| is_strange(port, until))
            .map(|(port, _)| *port)
            .collect();
        let count = u32::try_from(strange.len()).unwrap_or(u32::MAX);
        let clear = self.free_ports.saturating_sub(count);
        has_free_ports(template, agent.description.ports, clear, |port| {
            strange.contains(&port)
        })
    }

    /// The devices that tasks of this shape would be given, and for how many of `most` there are
    /// some; nothing where they need none.
    fn pick_devices(
        &self,
        wanted: &Resources,
        most: u32,
        namespace: &Namespace,
    ) -> Option<(u32, Vec<HeldDevice>)> {
        // In this order: few tasks need devices, and the agent's record lies elsewhere.
        if wanted.others.is_empty() || self.agent.description.devices.is_empty() {
            return None;
        }
        let mut free = FreeDevices::of(&self.agent);
        free.take(&self.kept_devices);
        free.keep(&kept_from(&self.reservations, &self.free, Some(namespace)));
        let mut given = Vec::new();
        for count in 0..most {
            let Ok(picked) = free.pick(wanted) else {
                return Some((count, given));
            };
            free.take(&picked);
            given.extend(picked);
        }
        Some((most, given))
    }

    /// Takes what so many tasks of this shape in a namespace take.
    pub(super) fn take(&mut self, template: &TaskTemplate, count: u32, namespace: &Namespace) {
        let given = self.pick_devices(&template.resources, count, namespace);
        self.kept_devices
            .extend(given.into_iter().flat_map(|(_, given)| given));
        let taken = template.resources.times(count.into());
        self.free = self.free.minus(&taken);
        note_use(&mut self.reservations, namespace, |used| used.plus(&taken));
        let range = self.agent.description.ports;
        for port in &template.ports {
            self.kept_ports.extend(port.port);
            if is_of_range(port.port, range) {
                self.free_ports = self.free_ports.saturating_sub(count);
            }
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

/// The value of an attribute of an agent: `machine` is its machine's name, unless it says something
/// else.
pub(crate) fn attribute<'a>(agent: &'a Agent, name: &str) -> Option<&'a str> {
    let said = agent.attributes.iter().find(|(known, _)| known == name);
    let own = || (name == MACHINE).then_some(agent.description.name.as_str());
    said.map(|(_, value)| value.as_str()).or_else(own)
}

/// Whether an agent has the ports that a template asks for; `is_used` says which are held already.
pub(crate) fn has_free_ports(
    template: &TaskTemplate,
    range: PortRange,
    free_ports: u32,
    is_used: impl Fn(u16) -> bool,
) -> bool {
    let of_range = template
        .ports
        .iter()
        .filter(|port| is_of_range(port.port, range))
        .count();
    let fixed_are_free = template
        .ports
        .iter()
        .filter_map(|port| port.port)
        .all(|port| !is_used(port));
    u32::try_from(of_range).is_ok_and(|of_range| of_range <= free_ports) && fixed_are_free
}

/// Whether a port that is asked for takes one of the agent's range: a number in it, or whichever is
/// free.
fn is_of_range(port: Option<u16>, range: PortRange) -> bool {
    port.is_none_or(|number| (range.first..=range.last).contains(&number))
}
