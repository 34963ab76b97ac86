//! Filling: whose turn it is to be given room.
//!
//! *Flow:* priority by priority, the seat that is furthest below its share is served, again and
//! again. A seat that cannot be offered more now, since it has as much as one turn is offered or
//! its turn is under way, stands in line all the same once somebody else would get room: what it
//! would be given is left for it, until that turn has ended. *Guarantees:* how much a seat wants,
//! and when its turns happen to run, changes nothing of its share. Room is left only where the
//! seat could take it. *Caveats:* up to an eighth more is left than would be given, and for the
//! first [`MOST_RESTS`] rows of a turn under way alone. None is left for a seat that is paused,
//! paced or looked at in parts, nor for tasks that start together: they have `precedence.rs`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::priority::Priority;
use kelson_scheduler_api::{Demand, MAX_TASKS_PER_SEAT, Offer, SeatId};
use kelson_state::State;
use kelson_state::placement::is_apart;

use super::capacity_index::Rooms;
use super::precedence::Precedence;
use super::{Cut, Declines, Offers, Progress, Skipped, Wish};
use crate::fairness::{Held, Queue};

/// How much is looked at for one seat before the rest of what it wants waits for the next part,
/// counted in agents: a hundred demands for which none of a thousand has room.
const MOST_LOOKS: usize = 100_000;
/// What a demand costs beside the agents that are looked at for it.
const LOOKS_OF_A_DEMAND: usize = 20;
/// Rows of a demand for which room is left while a turn is under way.
const MOST_RESTS: usize = MAX_TASKS_PER_SEAT as usize;

/// What a seat wants beyond the offers of its turn.
pub(crate) fn rest_of(demands: &[Demand], offers: &[Offer]) -> Vec<Demand> {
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
    rests.take(MOST_RESTS).collect()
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
    let before = precedence.sizes();
    let most_looks = progress.as_ref().map_or(usize::MAX, |_| MOST_LOOKS);
    let lists = seats.iter().chain(&away).map(|(seat, demands)| {
        let known = progress.as_deref().and_then(|progress| progress.get(seat));
        let looked_at = known.copied().unwrap_or(0);
        let list = Wishes {
            declined: declined(seat),
            most_looks,
            ..Wishes::of(state, seat, demands, precedence, looked_at)
        };
        (seat, list)
    });
    let lists: BTreeMap<&SeatId, Wishes<'_>> = lists.collect();
    let mut cut = Cut::new(state, rooms, precedence);
    cut.is_first_away = !away.is_empty();
    let mut filling = Filling {
        queue: Queue::beside(state, lists.keys().copied(), held),
        asking: lists.values().filter(|it| it.role == Role::Asks).count(),
        has_absent: !held.rests.is_empty(),
        are_all_in_line: false,
        offers: Offers::new(),
        lists,
        cut,
    };
    if !filling.fill() {
        for (seat, rest) in &held.rests {
            if !filling.lists.contains_key(seat) {
                let list = Wishes {
                    role: Role::Absent,
                    declined: declined(seat),
                    most_looks,
                    ..Wishes::of(state, seat, rest, filling.cut.precedence, 0)
                };
                filling.lists.insert(seat, list);
                filling.queue.add_seat(state, seat, held);
            }
        }
        filling.are_all_in_line = true;
        filling.fill();
    }
    let (mut cut, mut offers) = (filling.cut, filling.offers);
    let mut choosing = Vec::new();
    for (seat, mut list) in filling.lists {
        list.end(seat, &mut cut, &mut offers);
        if !seats.contains_key(seat) {
            continue;
        }
        choosing.push((seat, list.count, list.choosing));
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

/// The seats of a round while its offers are cut.
struct Filling<'a, 'c> {
    cut: Cut<'c>,
    queue: Queue,
    lists: BTreeMap<&'a SeatId, Wishes<'a>>,
    offers: Offers,
    /// How many seats may still be offered something.
    asking: usize,
    /// Whether there are seats that want something and cannot be offered it now.
    has_absent: bool,
    /// Whether those stand in line. Mostly nobody would get what they want, and they cost nothing.
    are_all_in_line: bool,
}

impl<'a> Filling<'a, '_> {
    /// Serves everybody; `false`: it has stopped, since absent seats have to stand in line first.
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
            members.iter().for_each(|seat| self.queue.put_back(seat));
            let precedence = &*self.cut.precedence;
            if let Some(seat) = precedence.seat_of(self.cut.state, rank)
                && self.lists.get(seat).is_some_and(|list| {
                    let mut waiting = list.waiting.iter();
                    waiting.any(|one| precedence.is_of(seat, one.demand.key))
                        || list.current.as_ref().is_some_and(|(_, wish)| wish.is_first)
                })
            {
                self.queue.set_awaited(seat, true);
            }
            while let Some(seat) = self.queue.first().filter(|_| self.asking > 0) {
                if !self.serve(&seat, rank) {
                    return false;
                }
            }
        }
        true
    }

    /// Serves the seat that is first, until another one is; `false`: as in [`Self::fill`].
    fn serve(&mut self, seat: &SeatId, rank: Priority) -> bool {
        let (cut, queue) = (&mut self.cut, &mut self.queue);
        let Some(list) = self.lists.get_mut(seat) else {
            queue.remove(seat);
            return true;
        };
        let (role, count, left_for_it) = (list.role, list.count, list.left_for_it);
        let is_in_line = role == Role::Asks || self.are_all_in_line;
        let wish = is_in_line.then(|| list.first(cut, seat, rank)).flatten();
        let Some(wish) = wish else {
            queue.set_awaited(seat, false);
            queue.remove(seat);
            self.asking -= usize::from(list.stops_asking());
            return true;
        };
        let shape = &wish.template.resources;
        if !queue.note_next(seat, Some(shape)) {
            return true;
        }
        let room = MAX_TASKS_PER_SEAT.saturating_sub(count);
        let wanted = match (role, wish.least) {
            (Role::Absent, _) => {
                // In steps that grow: a million would be given room one by one.
                let step = queue.run_at_once(seat, shape, wish.left.min(left_for_it / 8));
                queue.run(seat, shape, wish.left).max(step)
            }
            (_, 0 | 1) => queue.run(seat, shape, wish.left.min(room)),
            (_, least) => queue.run_at_once(seat, shape, least),
        };
        if self.has_absent && !self.are_all_in_line && wanted > 0 && cut.competes(wish) {
            return false;
        }
        // Room is held back for its first demand alone.
        queue.set_awaited(seat, false);
        let placed = match role {
            Role::Absent => cut.place(wish, wanted),
            Role::Asks | Role::Served => cut.serve(wish, wanted),
        };
        if placed > 0 {
            queue.charge(seat, &wish.template.resources.times(placed.into()));
        }
        let is_over = wish.left == 0 || placed < wanted || wanted == 0;
        if placed < wanted && wish.demand.agent.is_none() {
            list.looks += cut.rooms.order().len();
        }
        if role == Role::Absent {
            list.left_for_it = left_for_it.saturating_add(placed);
        } else {
            list.count += placed;
        }
        let is_full = role == Role::Asks && list.count >= MAX_TASKS_PER_SEAT;
        if is_full && !is_over {
            list.put_back();
        }
        if is_over || is_full {
            list.end(seat, cut, &mut self.offers);
            queue.note_next(seat, None);
            self.asking -= usize::from(list.stops_asking());
            self.has_absent |= list.role == Role::Absent;
        }
        true
    }
}

/// What can be done for a seat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It is offered room.
    Asks,
    /// Nothing: all that it wants has been looked at.
    Served,
    /// Room is left for it.
    Absent,
}

/// A demand that has not been looked at.
struct Waiting<'a> {
    rank: Priority,
    demand: &'a Demand,
    /// How many tasks have no room.
    left: u32,
}

/// The demands of one seat.
struct Wishes<'a> {
    role: Role,
    /// Those that come first last.
    waiting: Vec<Waiting<'a>>,
    declined: Option<&'a dyn Declines>,
    current: Option<(Priority, Wish<'a>)>,
    /// Those that have room, and want to choose.
    choosing: Vec<Wish<'a>>,
    /// How many tasks it is offered.
    count: u32,
    /// For how many room is left.
    left_for_it: u32,
    /// Those that found too little room, each with how many tasks had been given some by then.
    passed: Vec<(&'a Demand, u64)>,
    /// How many demands there are.
    total: usize,
    /// Whether the first of them were looked at in an earlier round.
    goes_on: bool,
    /// How much was looked at for them, and how much may be.
    looks: usize,
    most_looks: usize,
    /// How much the pool of the one that is served has cost; it counts where that gets no room.
    looks_for_pool: usize,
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
        let ranked = open.map(|demand| Waiting {
            rank: state.priority_of(demand.workload, demand.template),
            demand,
            left: demand.count,
        });
        let mut waiting: Vec<Waiting<'a>> = ranked.collect();
        waiting.sort_by_key(|Waiting { rank, demand, .. }| {
            let is_first = precedence.is_of(seat, demand.key);
            (*rank, is_first, demand.priority, Reverse(demand.key))
        });
        let total = waiting.len();
        let known = waiting.split_off(total.saturating_sub(looked_at));
        // Room is held back for it in each round.
        let first = known.into_iter();
        waiting.extend(first.filter(|one| precedence.is_of(seat, one.demand.key)));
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
            left_for_it: 0,
            passed: Vec::new(),
            total,
            goes_on: looked_at > 0,
            looks: 0,
            most_looks: usize::MAX,
            looks_for_pool: 0,
            put_off: 0,
        }
    }

    /// The demand that is served now, of those that have this priority.
    fn first(&mut self, cut: &mut Cut<'_>, seat: &SeatId, rank: Priority) -> Option<&mut Wish<'a>> {
        let is_absent = self.role == Role::Absent;
        while self.current.is_none() {
            let Waiting { demand, left, .. } = self.waiting.pop_if(|next| next.rank == rank)?;
            let is_late = self.looks >= self.most_looks;
            if is_absent && (is_late || demand.least() > 1) {
                continue;
            }
            if is_late {
                self.put_off += 1;
                if !cut.precedence.is_of(seat, demand.key) {
                    continue;
                }
            }
            match cut.begin(seat, demand) {
                Ok(mut wish) => {
                    (wish.declined, wish.left) = (self.declined, left);
                    wish.is_rest = is_absent;
                    if is_absent && is_apart(&wish.template) {
                        // These are given room one by one.
                        wish.left = left.min(MAX_TASKS_PER_SEAT);
                    }
                    self.current = Some((rank, wish));
                }
                Err(Skipped::NoRoom) if !is_absent => {
                    self.passed.push((demand, cut.precedence.given()));
                }
                Err(Skipped::NoRoom | Skipped::Void) => {}
            }
            self.looks += LOOKS_OF_A_DEMAND;
            self.looks_for_pool = cut.pools.take_looks();
            if self.current.is_none() {
                self.looks += self.looks_for_pool;
            }
        }
        self.current.as_mut().map(|(_, wish)| wish)
    }

    /// Has what is left of the demand that is served looked at next.
    fn put_back(&mut self) {
        let rest = self.current.as_ref().map(|(rank, wish)| Waiting {
            rank: *rank,
            demand: wish.demand,
            left: wish.left,
        });
        self.waiting.extend(rest);
    }

    /// Says whether it is offered nothing more from now on. No demand is being served.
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

    /// Has done with the demand that was served.
    fn end(&mut self, seat: &SeatId, cut: &mut Cut<'_>, offers: &mut Offers) {
        let Some((_, wish)) = self.current.take() else {
            return;
        };
        if wish.is_passed {
            self.passed.push((wish.demand, cut.precedence.given()));
        }
        if wish.given.is_empty() {
            self.looks += self.looks_for_pool;
            return;
        }
        if is_apart(&wish.template) {
            let row = (wish.demand.workload, wish.demand.template);
            let known = cut.apart.entry(row).or_default();
            for (agent, count) in &wish.given {
                *known.entry(*agent).or_default() += count;
            }
        }
        if self.role == Role::Absent {
            cut.held_back.extend(wish.given.keys());
            cut.rooms.leave_for(seat);
            return;
        }
        let offers = offers.entry(seat.clone()).or_default();
        offers.extend(wish.offers());
        if wish.may_choose() {
            self.choosing.push(wish);
        }
    }
}
