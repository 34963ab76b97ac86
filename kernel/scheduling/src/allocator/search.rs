//! Search: which agents take the tasks of one demand, the best first.
//!
//! *Flow:* the agents of a pool are gone through once: for `spread` from the one with most room
//! down, for `pack` from the fullest that may have room up. Spread tasks go to agents that have
//! less than a fiftieth of their workload first, each of which takes that much at once, then to
//! those that have the fewest. Before all of them come those that keep room for the namespace, in
//! the same way among themselves, until it is taken. Where tasks are to be even over the values of
//! an attribute, the agents of each value wait in a lane of their own, where those that keep room
//! are first, too, and the lane with the fewest tasks is next. *Guarantees:* who was passed over is
//! not looked at again, so that a demand costs its tasks and one look at each agent at the most.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use kelson_model::id::AgentId;
use kelson_model::object::Namespace;
use kelson_model::template::TaskTemplate;
use kelson_scheduler_api::{Demand, Placement};
use kelson_state::State;
use kelson_state::placement::{Domains, Matchers, Place, Room, amount, is_apart};

use super::Declines;
use super::capacity_index::Rooms;
use super::pools::{PoolId, Pools};

/// Over how many agents spread tasks of a workload go at the least, where they can. A task each
/// would cost the kernel, the network and every agent a message for each.
const SPREAD: u64 = 50;

/// What a search looks at.
pub(super) struct Ground<'a> {
    pub(super) state: &'a State,
    pub(super) demand: &'a Demand,
    pub(super) namespace: &'a Namespace,
    pub(super) template: &'a TaskTemplate,
    pub(super) rooms: &'a Rooms,
    pub(super) pools: &'a Pools,
    pub(super) pool: &'a PoolId,
    /// Whether an agent takes all that it can, however tasks are to be spread.
    pub(super) is_rest: bool,
    /// What is not to be shown to the seat again.
    pub(super) declined: Option<&'a dyn Declines>,
    /// Where other rows for the same template were given room in this round.
    pub(super) offered: Option<&'a BTreeMap<AgentId, u32>>,
}

impl<'a> Ground<'a> {
    /// The rooms of the pool, the best first.
    pub(super) fn suiting(&self) -> impl Iterator<Item = &'a Room> + Clone + use<'a> {
        let rooms = self.rooms;
        let order = self.pools.order(rooms, self.pool).into_iter();
        let best_first = order.flat_map(|order| order.iter().rev());
        best_first.filter_map(move |(.., agent)| rooms.of(agent.0))
    }

    /// What is said of all tasks together. An agent that makes room is in no pool, and counts.
    pub(super) fn domains(&self) -> Domains {
        if !is_apart(self.template) {
            return Domains::default();
        }
        let mut claimed: Vec<&Room> = self.rooms.claimed().collect();
        if !claimed.is_empty() {
            let rules = &self.template.placement;
            let matchers = Matchers::of(self.state, Some(self.namespace), rules);
            claimed.retain(|room| matchers.suits(&room.agent));
        }
        let suiting = self.suiting().chain(claimed);
        Domains::beside(
            self.state,
            self.demand,
            self.template,
            self.offered,
            suiting,
        )
    }
}

/// Agents by how many tasks of the workload they have, and then by when they were met.
type Line = BTreeSet<(u32, u32, AgentId)>;

/// Where the search for one demand stands.
pub(super) struct Search {
    /// The place in the pool that was looked at last.
    at: Option<Place>,
    /// How much an agent with room has left at the least.
    least: u64,
    /// Agents that keep room for the namespace, each with how many tasks of the workload it has.
    /// For `spread` they stand by up to how many it takes before the next one is looked for, and by
    /// its place among equal ones; for `pack` by that place, and by what is left there.
    keepers: BTreeSet<(u32, u32, AgentId, u32)>,
    met: BTreeSet<AgentId>,
    /// Agents that were met and have tasks of the workload.
    again: Line,
    /// How many have come into a line.
    came: u32,
    /// The agent that was packed last.
    current: Option<AgentId>,
    /// How many tasks of the workload an agent takes before the next one is looked for.
    share: u32,
    /// An agent that has less than that, and how much.
    begun: Option<(u32, AgentId)>,
    /// How often rooms had changed when it last began to go through the pool.
    changes: u64,
    lanes: Option<Lanes>,
    domains: Domains,
    /// Agents that may refuse a task again: they are asked where there is no other.
    unclear: Vec<AgentId>,
    has_found: bool,
    lacks_more_than_room: bool,
}

/// Agents by the value of an attribute over which tasks are to be even.
struct Lanes {
    lanes: Vec<Lane>,
    /// Those with agents, by how many tasks they have.
    open: BTreeSet<(u32, usize)>,
    skew: u32,
    /// What a lane has at the most, since others have no agents left.
    ceiling: u32,
}

/// The agents of one value.
#[derive(Default)]
struct Lane {
    /// Those that keep room for the namespace.
    keepers: Line,
    others: Line,
}

/// The last of the places that meet as many preferences.
fn last_of(score: u32) -> Place {
    (score, 0, Reverse(AgentId(u64::MAX)))
}

/// How many tasks of a workload an agent that has `count` comes to have before the next one is
/// looked for.
fn next_stop(count: u32, share: u32) -> u32 {
    if count < share {
        share
    } else {
        count.saturating_add(share)
    }
}

/// How many tasks take some of what an agent keeps for the namespace.
fn kept_on(ground: &Ground<'_>, agent: AgentId) -> u32 {
    let wanted = &ground.template.resources;
    let room = ground.rooms.of(agent);
    room.map_or(0, |room| room.count_kept(wanted, ground.namespace))
}

impl Search {
    /// Begins in the pool of the demand.
    pub(super) fn new(ground: &Ground<'_>) -> Self {
        let (state, demand, template) = (ground.state, ground.demand, ground.template);
        let keepers = ground.rooms.keepers(state, ground.namespace);
        let mut domains = ground.domains();
        let lanes = domains.take_even().map(|(domain, skew)| {
            let mut lanes: BTreeMap<&str, Lane> = BTreeMap::new();
            for (place, room) in (1..).zip(ground.suiting()) {
                let Some(value) = room.attribute(&domain.attribute) else {
                    continue;
                };
                let (count, place) = match ground.demand.placement {
                    Placement::Spread => (state.live_at(demand.workload, room.agent.id), place),
                    Placement::Pack => (0, u32::MAX - place),
                };
                let lane = lanes.entry(value).or_default();
                let line = lane.line(keepers.contains(&room.agent.id));
                line.insert((count, place, room.agent.id));
            }
            Lanes::new(&domain.counts, &mut lanes, skew)
        });
        let whole = state.counts_of(demand.workload).live + u64::from(demand.count);
        let share = u32::try_from((whole / SPREAD).max(1)).ok();
        let share = share.filter(|_| !ground.is_rest).unwrap_or(u32::MAX);
        let keepers = keepers.into_iter().filter_map(|agent| {
            let room = ground.rooms.of(agent)?;
            let place = u32::MAX - ground.pools.score(ground.pool, room)?;
            let count = state.live_at(demand.workload, agent);
            let (first, then) = match ground.demand.placement {
                Placement::Spread => (next_stop(count, share), place),
                Placement::Pack => (place, room.left_for(ground.namespace)),
            };
            Some((first, then, agent, count))
        });
        let keepers = keepers.collect();
        Self {
            share,
            begun: None,
            at: None,
            least: amount(&template.resources),
            keepers,
            met: BTreeSet::new(),
            again: Line::new(),
            came: u32::MAX / 2,
            current: None,
            changes: ground.rooms.changes(),
            lanes,
            domains,
            unclear: Vec::new(),
            has_found: false,
            lacks_more_than_room: false,
        }
    }

    /// Finds an agent for one task, or for several: `most` at the most.
    pub(super) fn next(&mut self, ground: &Ground<'_>, most: u32) -> Option<(AgentId, u32)> {
        let found = match (&self.lanes, ground.demand.placement) {
            (Some(_), _) => self.next_of_lanes(ground),
            (None, Placement::Spread) => self.next_spread(ground, most),
            (None, Placement::Pack) => self.next_packed(ground, most),
        };
        let found = found.or_else(|| {
            let is_last_resort = !self.has_found;
            let agent = self.unclear.pop().filter(|_| is_last_resort)?;
            Some((agent, 1))
        })?;
        self.has_found = true;
        if let Some(room) = ground.rooms.of(found.0) {
            self.domains.note(room);
        }
        Some(found)
    }

    /// Whether an agent is one to choose from. What is said of all tasks together leaves no choice.
    pub(super) fn could_take(&mut self, ground: &Ground<'_>, agent: AgentId) -> bool {
        let room = ground.rooms.of(agent);
        self.lanes.is_none()
            && self.domains.is_empty()
            && self.count_on(ground, agent, 1) > 0
            && room.is_some_and(|room| ground.pools.has(ground.pool, room))
    }

    /// Whether no agent has the resources: then none has them for a larger shape.
    pub(super) fn lacks_room(&self) -> bool {
        !self.has_found && !self.lacks_more_than_room && self.lanes.is_none()
    }

    /// For how many tasks an agent has room, `most` at the most; 0 is for good.
    fn count_on(&mut self, ground: &Ground<'_>, agent: AgentId, most: u32) -> u32 {
        // What tasks have together is counted one by one.
        let most = if self.domains.is_empty() { most } else { 1 };
        let Some(room) = ground.rooms.of(agent) else {
            return 0;
        };
        if !room.has_resources(&ground.template.resources, ground.namespace) {
            return 0;
        }
        self.lacks_more_than_room = true;
        let count = room.count_of(ground.template, most, ground.namespace);
        let is_declined = |declined: &dyn Declines| declined.has(ground.demand.key, &room.agent);
        if count == 0
            || ground.declined.is_some_and(is_declined)
            || !self.domains.allow(&room.agent)
        {
            return 0;
        }
        if !room.is_clear_for(ground.template, ground.state.time) {
            self.unclear.push(agent);
            return 0;
        }
        count
    }

    /// Puts an agent in line that has this many tasks of the workload.
    fn line_up(&mut self, count: u32, agent: AgentId) {
        self.came = self.came.saturating_add(1);
        self.again.insert((count, self.came, agent));
    }

    /// The next agent that keeps room for the namespace, with as many tasks as it takes at once and
    /// as take some of that. One that keeps none any more is one among others.
    fn next_keeper(&mut self, ground: &Ground<'_>, most: u32) -> Option<(AgentId, u32)> {
        while let Some((stop, place, agent, count)) = self.keepers.pop_first() {
            let kept = kept_on(ground, agent);
            if kept > 0 {
                let given = self.count_on(ground, agent, most.min(stop - count).min(kept));
                if given > 0 {
                    let has = count.saturating_add(given);
                    let stop = next_stop(has, self.share);
                    self.keepers.insert((stop, place, agent, has));
                    return Some((agent, given));
                }
                self.met.insert(agent);
            } else if count > 0 {
                self.met.insert(agent);
                self.line_up(count, agent);
            }
        }
        None
    }

    fn next_spread(&mut self, ground: &Ground<'_>, most: u32) -> Option<(AgentId, u32)> {
        if let Some(found) = self.next_keeper(ground, most) {
            return Some(found);
        }
        if let Some((count, agent)) = self.begun.take() {
            let given = self.count_on(ground, agent, most.min(self.share - count));
            if given > 0 {
                return Some(self.give(agent, count, given));
            }
        }
        while let Some(agent) = self.step_down(ground) {
            // Whoever has taken some stands further down now.
            if !self.met.insert(agent) {
                continue;
            }
            let count = ground.state.live_at(ground.demand.workload, agent);
            if count >= self.share {
                self.line_up(count, agent);
                continue;
            }
            let given = self.count_on(ground, agent, most.min(self.share - count));
            if given > 0 {
                return Some(self.give(agent, count, given));
            }
        }
        while let Some((count, _, agent)) = self.again.pop_first() {
            let given = self.count_on(ground, agent, most.min(self.share));
            if given > 0 {
                self.line_up(count.saturating_add(given), agent);
                return Some((agent, given));
            }
        }
        None
    }

    /// Notes what an agent takes that had less than its share.
    fn give(&mut self, agent: AgentId, had: u32, given: u32) -> (AgentId, u32) {
        let has = had + given;
        if has < self.share {
            self.begun = Some((has, agent));
        } else {
            self.line_up(has, agent);
        }
        (agent, given)
    }

    /// The next agent of the pool with less room, as long as there may be enough.
    fn step_down(&mut self, ground: &Ground<'_>) -> Option<AgentId> {
        let order = ground.pools.order(ground.rooms, ground.pool)?;
        loop {
            let next = match self.at {
                Some(at) => order.range(..at).next_back(),
                None => order.last(),
            };
            let (score, amount, agent) = *next?;
            if amount >= self.least {
                self.at = Some((score, amount, agent));
                return Some(agent.0);
            }
            self.at = Some(last_of(score));
        }
    }

    fn next_packed(&mut self, ground: &Ground<'_>, most: u32) -> Option<(AgentId, u32)> {
        loop {
            while let Some(agent) = self.next_to_pack(ground) {
                let count = self.count_on(ground, agent, most);
                if count > 0 {
                    self.current = Some(agent);
                    return Some((agent, count));
                }
            }
            // Who has taken tasks of others since stands before the place that was looked at last.
            let changes = ground.rooms.changes();
            if self.changes == changes {
                return None;
            }
            (self.changes, self.at) = (changes, None);
        }
    }

    /// The agent that was packed last, as long as it has room, then those that keep some for the
    /// namespace, then all others.
    fn next_to_pack(&mut self, ground: &Ground<'_>) -> Option<AgentId> {
        let current = self.current.take();
        let keeper = || self.keepers.pop_first().map(|(_, _, agent, _)| agent);
        current.or_else(keeper).or_else(|| self.step_up(ground))
    }

    /// The next agent of the pool with more room, from the least that may do on.
    fn step_up(&mut self, ground: &Ground<'_>) -> Option<AgentId> {
        let order = ground.pools.order(ground.rooms, ground.pool)?;
        let first = |score| Bound::Included((score, self.least, Reverse(AgentId(u64::MAX))));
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

    fn next_of_lanes(&mut self, ground: &Ground<'_>) -> Option<(AgentId, u32)> {
        let mut lanes = self.lanes.take()?;
        let mut found = None;
        while let Some(lane) = lanes.next() {
            found = self.first_in(ground, lane);
            if found.is_some() {
                lanes.took();
                break;
            }
            lanes.close();
        }
        self.lanes = Some(lanes);
        found.map(|agent| (agent, 1))
    }

    /// The first in a lane that has room; it goes to where it then belongs.
    fn first_in(&mut self, ground: &Ground<'_>, lane: &mut Lane) -> Option<AgentId> {
        loop {
            let keeper = lane.keepers.pop_first();
            let is_keeper = keeper.is_some();
            let (count, came, agent) = keeper.or_else(|| lane.others.pop_first())?;
            if is_keeper && kept_on(ground, agent) == 0 {
                lane.others.insert((count, came, agent));
            } else if self.count_on(ground, agent, 1) > 0 {
                let place = match ground.demand.placement {
                    Placement::Spread => {
                        self.came = self.came.saturating_add(1);
                        (count.saturating_add(1), self.came, agent)
                    }
                    Placement::Pack => (count, came, agent),
                };
                lane.line(is_keeper).insert(place);
                return Some(agent);
            }
        }
    }
}

impl Lane {
    fn line(&mut self, is_of_keepers: bool) -> &mut Line {
        if is_of_keepers {
            &mut self.keepers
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

    /// The agents of the lane with the fewest tasks, where it may have more.
    fn next(&mut self) -> Option<&mut Lane> {
        let (count, lane) = *self.open.first()?;
        if count >= self.ceiling {
            return None;
        }
        self.lanes.get_mut(lane)
    }

    /// That lane has one task more.
    fn took(&mut self) {
        if let Some((count, lane)) = self.open.pop_first() {
            self.open.insert((count.saturating_add(1), lane));
        }
    }

    /// That lane has no agent left.
    fn close(&mut self) {
        if let Some((count, _)) = self.open.pop_first() {
            self.ceiling = self.ceiling.min(count.saturating_add(self.skew));
        }
    }
}
