//! The allocator: cuts offers for demands.
//!
//! *Flow:* demands of the highest priority are served first, whose ever they are, then those of the
//! next. Among them, the seat furthest below its weighted share gets room for tasks of its first
//! demand, as many as it takes until another seat is further below, again and again, until nothing
//! more fits or nobody wants more. What is left then goes to schedulers that want to choose: they
//! are offered more agents than they need. *Guarantees:* offers of one round never overlap, so
//! turns may run in parallel and none is refused for want of room; what a template's constraints
//! say holds for all offers for it together; the result depends on the state, on what is kept
//! for turns under way and on who has precedence alone. Tasks that start together are all given
//! room, or none is. A demand that one agent alone will do for gets room there whatever its
//! template says of all tasks together. *Caveats:* an agent that a demand was shown and that its
//! scheduler declined is not cut again for that demand before it has new room or the demand
//! changes; the caller keeps that memory. Of a seat that wants very many things in vain, a part is
//! looked at in each round, so that nobody else waits for that. Shares of devices are cut in an
//! order in which they fit: where several demands have some on one agent, and are launched in
//! another order, the last may be refused. So may a task whose disk a volume has grown into since
//! it was offered.
//!
//! `rooms.rs` knows what agents have left and for whom, `pools.rs` which of them suit a template,
//! `domains.rs` what tasks must have in common or apart, `search.rs` finds the agents for one
//! demand, `precedence.rs` says for which one room is held back, `together.rs` does that, and
//! `victims.rs` says who gives way where there is none.

mod domains;
mod pools;
mod precedence;
mod rooms;
mod search;
mod together;
mod victims;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::priority::Priority;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;

use crate::demand::MOST_CHOICES;
use crate::fairness::{Held, Queue};
use crate::port::{Demand, Offer, SeatId};
use crate::record::Agent;
use crate::state::State;
use crate::volumes::{awaited_for, with_volumes};

use self::domains::is_apart;
use self::pools::{PoolId, Pools};
use self::precedence::MOST_OF_A_SEAT;
use self::rooms::{Room, amount};
use self::search::{Ground, Search};

pub(crate) use self::domains::{Domains, still_suits};
pub(crate) use self::pools::{Matcher, Matchers};
pub(crate) use self::precedence::Precedence;
pub(crate) use self::rooms::{Rooms, attribute, has_free_ports};
pub(crate) use self::together::count_places;
pub(crate) use self::victims::{Budgets, Claimant, Outlook, Spare, Victims, stated_part};

/// Most tasks that one seat is offered in one round, but for those that start together.
pub(crate) const MAX_TASKS_PER_SEAT: u32 = 2000;
/// How much is looked at for one seat before the rest of what it wants waits for the next part,
/// counted in agents: a hundred demands for which none of a thousand has room.
const MOST_LOOKS: usize = 100_000;
/// What a demand costs beside the agents that are looked at for it.
const LOOKS_OF_A_DEMAND: usize = 20;

/// How many of their demands were looked at so far, of the seats that have too many for one round.
pub(crate) type Progress = BTreeMap<SeatId, usize>;

/// Offers by seat, each with the template that it is room for.
pub(crate) type Offers = BTreeMap<SeatId, Vec<(Offer, Arc<TaskTemplate>)>>;

/// Knows which room is not to be shown to a seat.
pub(crate) trait Declines {
    /// Whether that of an agent is not, for a row of its demand.
    fn has(&self, key: u64, agent: &Agent) -> bool;
}

impl<F: Fn(AgentId) -> bool> Declines for F {
    fn has(&self, _: u64, agent: &Agent) -> bool {
        self(agent.id)
    }
}

/// A demand while a round is cut.
struct Wish<'a> {
    demand: &'a Demand,
    declined: Option<&'a dyn Declines>,
    namespace: Namespace,
    /// Whether agents keep room for its namespace.
    has_reserved: bool,
    template: Arc<TaskTemplate>,
    pool: PoolId,
    left: u32,
    /// How many must have a place at once; 0: they had.
    least: u32,
    /// Whether it has precedence.
    is_first: bool,
    /// Whether too few had a place for want of room.
    is_passed: bool,
    /// Agents that have made room for it: in this round it goes there and nowhere else.
    claimed: Vec<AgentId>,
    search: Option<Search>,
    given: BTreeMap<AgentId, u32>,
}

/// Why no place is looked for.
enum Skipped {
    /// No launch could count.
    Void,
    /// No agent has room.
    NoRoom,
}

/// Cuts offers for the demands of these seats from `rooms`, which have that much less then, and
/// holds room back for the demand that has precedence. `held` is what turns under way may come to
/// hold; `declined` gives what is not to be shown to a seat again.
/// Without `progress` all demands are looked at, however many there are.
pub(crate) fn cut_offers<'d>(
    state: &State,
    rooms: &mut Rooms,
    precedence: &mut Precedence,
    seats: &BTreeMap<SeatId, Arc<Vec<Demand>>>,
    held: &Held,
    mut progress: Option<&mut Progress>,
    declined: impl Fn(&SeatId) -> Option<&'d dyn Declines>,
) -> Offers {
    let away = precedence.away(seats);
    let mut queue = Queue::beside(state, seats.keys().chain(away.keys()), held);
    let before = precedence.sizes();
    let looked_at = |seat: &SeatId| {
        let known = progress.as_deref().and_then(|progress| progress.get(seat));
        known.copied().unwrap_or(0)
    };
    let mut lists: BTreeMap<&SeatId, Wishes<'_>> = seats
        .iter()
        .chain(&away)
        .map(|(seat, demands)| {
            let list = Wishes::of(state, seat, demands, precedence, looked_at(seat));
            let declined = declined(seat);
            (seat, Wishes { declined, ..list })
        })
        .collect();
    let mut ranks = ranks_of(&lists);
    if ranks.len() > 1 {
        lists.keys().for_each(|seat| queue.remove(seat));
    }
    let mut cut = Cut::new(state, rooms, precedence);
    cut.is_first_away = !away.is_empty();
    if progress.is_some() {
        cut.most_looks = MOST_LOOKS;
    }
    let mut offers = Offers::new();
    while let Some((rank, members)) = ranks.pop_last() {
        members.into_iter().for_each(|seat| queue.put_back(seat));
        if let Some(seat) = cut.precedence.seat_of(state, rank) {
            queue.set_awaited(seat, true);
        }
        while let Some(seat) = queue.first() {
            let next = lists.get_mut(&seat).and_then(|list| {
                let room = MAX_TASKS_PER_SEAT.saturating_sub(list.count);
                let wish = list.first(&mut cut, &seat, rank)?;
                (room > 0).then_some((wish, room))
            });
            let Some((wish, room)) = next else {
                queue.set_awaited(&seat, false);
                queue.remove(&seat);
                continue;
            };
            let shape = &wish.template.resources;
            if !queue.note_next(&seat, Some(shape)) {
                continue;
            }
            // Room is held back for its first demand alone.
            queue.set_awaited(&seat, false);
            let wanted = match wish.least {
                0 | 1 => queue.run(&seat, shape, wish.left.min(room)),
                least => queue.run_at_once(&seat, shape, least),
            };
            let placed = cut.serve(wish, wanted);
            if placed > 0 {
                queue.charge(&seat, &wish.template.resources.times(placed.into()));
            }
            let is_over = wish.left == 0 || placed < wanted || wanted == 0;
            let is_in_vain = placed < wanted && wish.demand.agent.is_none();
            if let Some(list) = lists.get_mut(&seat) {
                list.count += placed;
                if is_in_vain {
                    list.looks += cut.rooms.order().len();
                }
                if is_over {
                    list.end(&seat, &mut cut, &mut offers);
                    queue.note_next(&seat, None);
                }
            }
        }
    }
    let mut choosing = Vec::new();
    for (seat, mut list) in lists {
        list.end(seat, &mut cut, &mut offers);
        choosing.push((seat, list.count, list.choosing));
        if away.contains_key(seat) {
            continue;
        }
        if !list.goes_on {
            cut.precedence.note(state, seat, list.passed, &before);
        }
        if let Some(progress) = progress.as_deref_mut() {
            progress.remove(seat);
            if list.put_off > 0 {
                progress.insert(seat.clone(), list.total.saturating_sub(list.put_off));
            }
        }
    }
    // Nobody else wants what is left now.
    for (seat, mut count, wishes) in choosing {
        for mut wish in wishes {
            let room = MAX_TASKS_PER_SEAT.saturating_sub(count);
            count += cut.add_choices(&mut wish, room);
            let offers = offers.entry(seat.clone()).or_default();
            offers.extend(wish.offers());
        }
    }
    cut.rooms.look_again(cut.held_back);
    offers
}

/// The seats that have demands of each priority.
fn ranks_of<'a>(
    lists: &BTreeMap<&'a SeatId, Wishes<'_>>,
) -> BTreeMap<Priority, BTreeSet<&'a SeatId>> {
    let mut ranks: BTreeMap<Priority, BTreeSet<&SeatId>> = BTreeMap::new();
    for (seat, list) in lists {
        let alike = list.waiting.chunk_by(|one, next| one.0 == next.0);
        for (rank, _) in alike.filter_map(|alike| alike.first()) {
            ranks.entry(*rank).or_default().insert(*seat);
        }
    }
    ranks
}

/// The demands of one seat with their priorities, those that come first last.
struct Wishes<'a> {
    waiting: Vec<(Priority, &'a Demand)>,
    declined: Option<&'a dyn Declines>,
    current: Option<Wish<'a>>,
    /// Those that have room, and want to choose.
    choosing: Vec<Wish<'a>>,
    /// How many tasks it is offered.
    count: u32,
    /// The first that found too little room, each with how many tasks had been given some by then.
    passed: Vec<(&'a Demand, u64)>,
    /// How many demands there are.
    total: usize,
    /// Whether the first of them were looked at in an earlier round.
    goes_on: bool,
    /// How much was looked at for them.
    looks: usize,
    /// How many have to wait for the next part.
    put_off: usize,
}

impl<'a> Wishes<'a> {
    /// Lists demands, without the first `looked_at` of them.
    fn of(
        state: &State,
        seat: &SeatId,
        demands: &'a [Demand],
        precedence: &Precedence,
        looked_at: usize,
    ) -> Self {
        let open = demands.iter().filter(|demand| demand.count > 0);
        let ranked = open.map(|demand| {
            let rank = state.priority_of(demand.workload, demand.template);
            (rank, demand)
        });
        let mut waiting: Vec<(Priority, &Demand)> = ranked.collect();
        waiting.sort_by_key(|(rank, demand)| {
            let is_first = precedence.is_of(seat, demand.key);
            (*rank, is_first, demand.priority, Reverse(demand.key))
        });
        let total = waiting.len();
        let known = waiting.split_off(total.saturating_sub(looked_at));
        // Room is held back for it in each round.
        let first = known.into_iter();
        waiting.extend(first.filter(|(_, demand)| precedence.is_of(seat, demand.key)));
        Self {
            waiting,
            declined: None,
            current: None,
            choosing: Vec::new(),
            count: 0,
            passed: Vec::new(),
            total,
            goes_on: looked_at > 0,
            looks: 0,
            put_off: 0,
        }
    }

    /// The demand that is served now, of those that have this priority.
    fn first(&mut self, cut: &mut Cut<'_>, seat: &SeatId, rank: Priority) -> Option<&mut Wish<'a>> {
        while self.current.is_none() {
            let (_, demand) = self.waiting.pop_if(|(next, _)| *next == rank)?;
            if self.looks >= cut.most_looks {
                self.put_off += 1;
                if !cut.precedence.is_of(seat, demand.key) {
                    continue;
                }
            }
            self.looks += LOOKS_OF_A_DEMAND;
            match cut.begin(seat, demand) {
                Ok(wish) => {
                    let declined = self.declined;
                    self.current = Some(Wish { declined, ..wish });
                }
                Err(Skipped::NoRoom) => self.pass(demand, cut),
                Err(Skipped::Void) => {}
            }
        }
        self.current.as_mut()
    }

    /// Notes that a demand found too little room.
    fn pass(&mut self, demand: &'a Demand, cut: &Cut<'_>) {
        if self.passed.len() < MOST_OF_A_SEAT {
            self.passed.push((demand, cut.precedence.given()));
        }
    }

    /// Has done with the demand that was served.
    fn end(&mut self, seat: &SeatId, cut: &mut Cut<'_>, offers: &mut Offers) {
        let Some(wish) = self.current.take() else {
            return;
        };
        if wish.is_passed {
            self.pass(wish.demand, cut);
        }
        if wish.given.is_empty() {
            return;
        }
        if is_apart(&wish.template) {
            let row = (wish.demand.workload, wish.demand.template);
            let known = cut.apart.entry(row).or_default();
            for (agent, count) in &wish.given {
                *known.entry(*agent).or_default() += count;
            }
        }
        let offers = offers.entry(seat.clone()).or_default();
        offers.extend(wish.offers());
        if wish.may_choose() {
            self.choosing.push(wish);
        }
    }
}

impl Wish<'_> {
    /// Whether it is to be offered more agents than it needs. Tasks that start together are not,
    /// nor those that go to one agent alone, or to where room was made for them.
    fn may_choose(&self) -> bool {
        let demand = self.demand;
        let is_free = demand.agent.is_none() && demand.together.is_none();
        demand.choices > 0 && is_free && self.claimed.is_empty()
    }

    /// Whether its scheduler has left this room.
    fn has_declined(&self, room: &Room) -> bool {
        let declined = self.declined;
        declined.is_some_and(|declined| declined.has(self.demand.key, &room.agent))
    }

    /// The room that it was given.
    fn offers(&self) -> impl Iterator<Item = (Offer, Arc<TaskTemplate>)> + '_ {
        self.given.iter().map(move |(agent, count)| {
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

/// What a round is cut from.
struct Cut<'a> {
    state: &'a State,
    rooms: &'a mut Rooms,
    pools: Pools,
    /// Shapes that fit on no agent of a pool any more, with the namespace where that is one for
    /// which some keep room: while a round is cut, room only shrinks. So a thousand demands that
    /// wait for room cost no more than one.
    nowhere: Vec<(PoolId, Option<Namespace>, Resources)>,
    precedence: &'a mut Precedence,
    /// How much may be looked at for one seat.
    most_looks: usize,
    /// Whether the demand that has precedence cannot be offered anything now.
    is_first_away: bool,
    /// What agents had left before they were tried for tasks that start together.
    tried: BTreeMap<AgentId, Room>,
    /// Agents on which room is taken for nobody's offers.
    held_back: BTreeSet<AgentId>,
    /// Where earlier rows were given room, by workload and template, of those whose constraints say
    /// something of all their tasks together.
    apart: BTreeMap<(WorkloadId, u32), BTreeMap<AgentId, u32>>,
}

impl<'a> Cut<'a> {
    /// Shapes that are remembered.
    const MOST_NOWHERE: usize = 16;

    fn new(state: &'a State, rooms: &'a mut Rooms, precedence: &'a mut Precedence) -> Self {
        Self {
            state,
            rooms,
            pools: Pools::default(),
            nowhere: Vec::new(),
            precedence,
            most_looks: usize::MAX,
            is_first_away: false,
            tried: BTreeMap::new(),
            held_back: BTreeSet::new(),
            apart: BTreeMap::new(),
        }
    }

    /// Looks at a demand.
    fn begin<'d>(&mut self, seat: &SeatId, demand: &'d Demand) -> Result<Wish<'d>, Skipped> {
        let least = demand.least();
        if least > MAX_TASKS_PER_SEAT || !may_launch(self.state, seat, demand) {
            return Err(Skipped::Void);
        }
        let template = demanded_template(self.state, demand).ok_or(Skipped::Void)?;
        if awaited_for(self.state, demand, &template).is_some() {
            return Err(Skipped::Void);
        }
        let (wanted, namespace) = (&template.resources, &seat.namespace);
        let offered = self.apart.get(&(demand.workload, demand.template));
        let suits = |room: &&Room| still_suits(self.state, demand, &template, &room.agent, offered);
        let claimed = self.rooms.claimed_for(demand).filter(suits);
        let claimed = claimed.map(|room| {
            let count = room.count_of(&template, least, namespace);
            (room.agent.id, count)
        });
        let claimed = claimed.filter(|(_, count)| *count > 0);
        let (mut claimed, places): (Vec<AgentId>, Vec<u32>) = claimed.unzip();
        if places.iter().sum::<u32>() < least {
            claimed.clear();
        }
        let is_first = self.precedence.is_of(seat, demand.key);
        // For whoever has precedence agents may have to be emptied.
        let is_usual = claimed.is_empty() && !is_first;
        let has_reserved = self.state.has_keepers(namespace);
        let reserved = has_reserved.then_some(namespace);
        // Where not even the agent with most room will do, none is looked for.
        let most = self.rooms.order().last().map_or(0, |(_, most, _)| *most);
        if is_usual && !has_reserved && amount(wanted) > most {
            return Err(Skipped::NoRoom);
        }
        let pool = self
            .pools
            .of(self.state, self.rooms, namespace, &template.placement);
        let mut nowhere = self.nowhere.iter();
        let mut is_nowhere = || {
            nowhere.any(|(known, whose, shape)| {
                *known == pool && whose.as_ref() == reserved && wanted.fits(shape)
            })
        };
        if is_usual && is_nowhere() {
            return Err(Skipped::NoRoom);
        }
        Ok(Wish {
            demand,
            declined: None,
            namespace: namespace.clone(),
            has_reserved,
            template,
            pool,
            left: demand.count,
            least,
            is_first,
            is_passed: false,
            claimed,
            search: None,
            given: BTreeMap::new(),
        })
    }

    /// Gives tasks of a demand places, `wanted` at the most; returns how many have one.
    fn place(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        if !wish.claimed.is_empty() {
            return self.place_in_claimed(wish, wanted);
        }
        if let Some(agent) = wish.demand.agent {
            let room = self
                .rooms
                .of(agent)
                .filter(|room| self.pools.has(&wish.pool, room) && !wish.has_declined(room));
            let namespace = &wish.namespace;
            let count = room.map_or(0, |room| room.count_of(&wish.template, wanted, namespace));
            if count > 0 {
                self.give(wish, agent, count);
            }
            return count;
        }
        let search = wish.search.take();
        let mut search = search.unwrap_or_else(|| Search::new(&self.ground(wish)));
        let mut placed = 0;
        while placed < wanted {
            let Some((agent, count)) = search.next(&self.ground(wish), wanted - placed) else {
                if search.lacks_room() && self.nowhere.len() < Self::MOST_NOWHERE {
                    let shape = wish.template.resources.clone();
                    let reserved = wish.has_reserved.then(|| wish.namespace.clone());
                    self.nowhere.push((wish.pool.clone(), reserved, shape));
                }
                break;
            };
            self.give(wish, agent, count);
            placed += count;
        }
        wish.search = Some(search);
        placed
    }

    /// What is looked at to find agents for a demand.
    fn ground<'g>(&'g self, wish: &'g Wish<'_>) -> Ground<'g> {
        let demand = wish.demand;
        Ground {
            state: self.state,
            demand,
            namespace: &wish.namespace,
            template: &wish.template,
            rooms: self.rooms,
            pools: &self.pools,
            pool: &wish.pool,
            declined: wish.declined,
            offered: self.apart.get(&(demand.workload, demand.template)),
        }
    }

    /// Gives a demand room for a task each on more agents than it needs, `most` at the most;
    /// returns on how many. They are the first that have room, so that these fill up and others
    /// stay empty for what is large.
    fn add_choices(&mut self, wish: &mut Wish<'_>, most: u32) -> u32 {
        let has = std::mem::take(&mut wish.given);
        let wanted = usize::try_from(wish.demand.choices.min(MOST_CHOICES)).unwrap_or(0);
        let most = usize::try_from(most).unwrap_or(0);
        let ground = self.ground(wish);
        let mut search = Search::new(&ground);
        // Most of a full cluster is passed over by this alone.
        let rooms = self.rooms.all();
        let others =
            rooms.filter(|room| room.has_resources(&wish.template.resources, &wish.namespace));
        let others = others.map(|room| room.agent.id);
        let others = others.filter(|agent| !has.contains_key(agent));
        let others = others.filter(|agent| search.could_take(&ground, *agent));
        let others: Vec<AgentId> = others
            .take(wanted.saturating_sub(has.len()).min(most))
            .collect();
        let mut given = 0;
        for agent in others {
            self.give(wish, agent, 1);
            given += 1;
        }
        given
    }

    /// Gives tasks of a demand the room that was made for them.
    fn place_in_claimed(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        // Where one task goes decides where the next one may, however much room was made.
        let wanted = if is_apart(&wish.template) && wish.demand.agent.is_none() {
            wanted.min(u32::from(wish.given.is_empty()))
        } else {
            wanted
        };
        let mut placed = 0;
        for agent in wish.claimed.clone() {
            let is_meant = |room: &&Room| room.agent.id == agent && !wish.has_declined(room);
            let count = self
                .rooms
                .claimed_for(wish.demand)
                .find(is_meant)
                .map_or(0, |room| {
                    room.count_of(&wish.template, wanted - placed, &wish.namespace)
                });
            if count > 0 {
                self.give(wish, agent, count);
                placed += count;
            }
        }
        placed
    }

    /// Gives tasks of a demand room on an agent.
    fn give(&mut self, wish: &mut Wish<'_>, agent: AgentId, count: u32) {
        if wish.least > 1
            && !wish.is_first
            && let Some(room) = self.rooms.as_it_is(agent)
        {
            self.tried.entry(agent).or_insert_with(|| room.clone());
        }
        self.change(agent, |room| {
            room.take(&wish.template, count, &wish.namespace);
        });
        *wish.given.entry(agent).or_default() += count;
        wish.left = wish.left.saturating_sub(count);
    }

    /// Changes what an agent has left.
    fn change(&mut self, agent: AgentId, change: impl FnOnce(&mut Room)) {
        if let Some((before, after)) = self.rooms.change(agent, change) {
            self.pools.note(before, after);
        }
    }
}

/// Whether a launch for this demand could count at all: only then is anything shown for it.
pub(crate) fn may_launch(state: &State, seat: &SeatId, demand: &Demand) -> bool {
    state.object_of(demand.workload).is_some_and(|object| {
        !object.is_removed
            && object.quarantined_generation() != demand.generation
            && state.is_of_seat(&object.key, seat)
    })
}

/// The template whose shape a demand asks for, those of its volumes included that are not there
/// yet; nothing where the demand names something that is not there any more.
pub(crate) fn demanded_template(state: &State, demand: &Demand) -> Option<Arc<TaskTemplate>> {
    let object = state.object_of(demand.workload)?;
    let generation = object.generation_of(demand.generation)?;
    let place = usize::try_from(demand.template).ok()?;
    let template = generation.templates.get(place)?;
    Some(with_volumes(state, object, demand, template))
}
