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
//! `filling.rs` picks the next seat, `capacity_index.rs` orders agents by free capacity, `pools.rs`
//! filters them by constraints, and `search.rs` finds agents for one demand. `precedence.rs` picks
//! the demand for which `gangs.rs` holds capacity, and `backfill.rs` uses agents on which a
//! preemption is in progress. Constraints and victim selection are in [`kelson_state::placement`].

mod backfill;
mod capacity_index;
mod filling;
mod gangs;
mod pools;
mod precedence;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::demand::MOST_CHOICES;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::{
    Room, amount, awaited_for, demanded_template, is_apart, may_launch, still_suits,
};
use kelson_state::record::Agent;

use self::pools::{PoolId, Pools};
use self::search::{Ground, Search};

pub(crate) use self::capacity_index::Rooms;
pub(crate) use self::filling::{cut_offers, rest_of};
pub(crate) use self::gangs::count_places;
pub(crate) use self::precedence::{Precedence, places_when_empty};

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
    /// Whether room is only left for it, a whole agent at a time: that costs a look at each one.
    is_rest: bool,
    left: u32,
    /// How many must have a place at once; 0: they had.
    least: u32,
    /// Whether it has precedence.
    is_first: bool,
    /// Whether too few had a place for want of room.
    is_passed: bool,
    /// Agents that have made room for it: in this round it goes there and nowhere else.
    claimed: Vec<AgentId>,
    /// Whether agents that make room for others have some for it, should it find no other.
    may_pass: bool,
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
        let mut making_room = self.rooms.claimed();
        let may_pass = least <= 1 && making_room.any(|it| it.has_resources(wanted, namespace));
        let is_first = self.precedence.is_of(seat, demand.key);
        // For whoever has precedence agents may have to be emptied.
        let is_usual = claimed.is_empty() && !may_pass && !is_first;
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
            is_rest: false,
            left: demand.count,
            least,
            is_first,
            is_passed: false,
            claimed,
            may_pass,
            search: None,
            given: BTreeMap::new(),
        })
    }

    /// Gives tasks of a demand places, `wanted` at the most; returns how many have one.
    fn place(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        if !wish.claimed.is_empty() {
            return self.place_in_claimed(wish, wanted);
        }
        let placed = self.place_in_free(wish, wanted);
        if placed < wanted && wish.may_pass {
            return placed + self.place_in_passing(wish, wanted - placed);
        }
        placed
    }

    /// The same on agents that make room for nobody.
    fn place_in_free(&mut self, wish: &mut Wish<'_>, wanted: u32) -> u32 {
        if let Some(agent) = wish.demand.agent {
            let count = self.count_on(wish, agent, wanted);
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

    /// For how many tasks of a demand there is room on the one agent that will do, up to `most`.
    fn count_on(&self, wish: &Wish<'_>, agent: AgentId, most: u32) -> u32 {
        let will_do = |room: &&Room| self.pools.has(&wish.pool, room) && !wish.has_declined(room);
        let room = self.rooms.of(agent).filter(will_do);
        room.map_or(0, |room| {
            room.count_of(&wish.template, most, &wish.namespace)
        })
    }

    /// Whether a task of a demand would be given room that others may want, too.
    fn competes(&self, wish: &Wish<'_>) -> bool {
        let ground = self.ground(wish);
        wish.claimed.is_empty()
            && match wish.demand.agent {
                Some(agent) => self.count_on(wish, agent, 1) > 0,
                None => Search::new(&ground).next(&ground, 1).is_some(),
            }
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
            is_rest: wish.is_rest,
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
            let room = self.rooms.as_it_is(agent);
            let count = room
                .filter(|room| !wish.has_declined(room))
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
