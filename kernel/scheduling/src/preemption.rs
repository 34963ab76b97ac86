//! Preemption: for which demands others are asked to give way, and on which agents.
//!
//! *Flow:* the leader looks again and again while there are priorities. What a seat wants with one
//! priority stands in a line, and each look takes demands from the lines in turn, from new ones
//! first. Those that find no room anywhere are held against some of the agents that suit them;
//! where least harm is done, a command asks for room. *Guarantees:* who gives way is found out once
//! more when that is applied (`kernel/state/src/command/tasks/preempt.rs`); nobody does where room
//! is on its way, nor for a part of the tasks that start together; a long line keeps no other
//! waiting. Who has left room that was made for it gets none made for a while, ever longer.
//! *Caveats:* a look takes [`MOST_DEMANDS`] demands and for each [`MOST_AGENTS`] agents. The next
//! one goes on behind them, so that what is best among them need not be the best of all.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use kelson_model::id::{AgentId, Digest, WorkloadId};
use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, SeatId};
use kelson_state::State;
use kelson_state::command::Preempt;
use kelson_state::placement::{
    Budgets, Claimant, Domains, Matchers, Outlook, Room, Spare, Victims, amount,
};
use kelson_state::record::Agent;

use crate::allocator::Rooms;

/// Demands of one look.
const MOST_DEMANDS: usize = 16;
/// Agents that a demand is held against in one look, of those that suit it.
const MOST_AGENTS: usize = 256;
/// First and longest time for which nobody gives way to a workload that has left the room which was
/// made for it; it doubles in between.
const FIRST_REST: Millis = Millis(120_000);
const LONGEST_REST: Millis = Millis(1_920_000);

/// What a leader remembers from look to look.
#[derive(Debug, Default)]
pub struct Lookout {
    rooms: Rooms,
    /// The agent that was looked at last.
    last: AgentId,
    /// How many looks there have been.
    looks: u64,
    lines: BTreeMap<(Reverse<Priority>, SeatId), Line>,
    /// Room that has been made and was not taken yet: where, for whom, and until when it is kept.
    made: Vec<(AgentId, WorkloadId, ClusterTime)>,
    rests: BTreeMap<WorkloadId, Rest>,
}

/// How far the demands of a seat with one priority were looked at.
#[derive(Debug, Clone, Copy, Default)]
struct Line {
    /// The last look that has taken some of them; 0: none has.
    look: u64,
    /// The place of the next one.
    next: usize,
}

/// Until when nobody gives way to a workload.
#[derive(Debug)]
struct Rest {
    /// Its generation and its scheduler then: with another one it may take the room.
    of: (u64, Option<Digest>),
    length: Millis,
    until: ClusterTime,
}

/// What decides whether a workload takes room; nothing where it is gone.
fn taker(state: &State, workload: WorkloadId) -> Option<(u64, Option<Digest>)> {
    let object = state.object_of(workload)?;
    let framework = state
        .frameworks
        .get(&state.seat_of(&object.key)?.framework)?;
    Some((object.generation, framework.component.clone()))
}

impl Lookout {
    /// Says for which demands room is to be made, and where. `now` is cluster time.
    pub fn look(&mut self, state: &State, now: ClusterTime) -> Vec<Preempt> {
        if !state.has_ranks() {
            return Vec::new();
        }
        self.rooms.follow(&state.agents);
        self.note_left(state, now);
        let mut budgets = Budgets::of(state);
        let mut taken = BTreeSet::new();
        let mut spare = Spare::of(state, usize::MAX);
        let mut wanted = Vec::new();
        let mut stays = BTreeSet::new();
        for (rank, seat, place, demand) in self.next_demands(state, now) {
            let agents = self.agents_for(state, seat, demand, (&taken, &mut spare), &mut budgets);
            if agents.is_empty() {
                continue;
            }
            taken.extend(&agents);
            // It may want more than one look finds: its line goes on with it.
            if let Some(line) = self.lines.get_mut(&(rank, seat.clone()))
                && stays.insert((rank, seat))
            {
                line.next = place;
            }
            wanted.push(Preempt {
                seat: seat.clone(),
                key: demand.key,
                agents,
            });
        }
        wanted
    }

    /// Notes who has not taken room for as long as it was kept.
    fn note_left(&mut self, state: &State, now: ClusterTime) {
        let claims = state.claims().filter_map(|(agent, claim)| {
            let leaving = claim.leaving.iter();
            let mut leaving = leaving.filter_map(|task| state.tasks.get(*task));
            let is_made = leaving.all(|task| task.state().is_terminal());
            Some((agent.id, claim.workload.filter(|_| is_made)?, claim.until))
        });
        let before = std::mem::replace(&mut self.made, claims.collect());
        self.rests.retain(|workload, rest| {
            now < rest.until.after(LONGEST_REST)
                && taker(state, *workload).as_ref() == Some(&rest.of)
        });
        let over = before.into_iter().filter(|(.., until)| *until <= now);
        for (_, workload, _) in over {
            let known = self.rests.get(&workload);
            let rests = known.is_some_and(|rest| rest.until > now);
            if let Some(of) = taker(state, workload).filter(|_| !rests) {
                let doubled = known.map(|rest| Millis(rest.length.0 * 2).min(LONGEST_REST));
                let length = doubled.unwrap_or(FIRST_REST);
                let until = now.after(length);
                self.rests.insert(workload, Rest { of, length, until });
            }
        }
    }

    /// The demands of this look with their places in their lines, the most urgent first.
    fn next_demands<'a>(
        &mut self,
        state: &'a State,
        now: ClusterTime,
    ) -> Vec<(Reverse<Priority>, &'a SeatId, usize, &'a Demand)> {
        let mut waiting: BTreeMap<(Reverse<Priority>, &SeatId), Vec<&Demand>> = BTreeMap::new();
        for (id, seat) in &state.seats {
            for demand in seat.demand.iter() {
                let rank = state.priority_of(demand.workload, demand.template);
                let rest = self.rests.get(&demand.workload);
                let spares = demand.spares_others || rest.is_some_and(|rest| rest.until > now);
                if demand.count > 0 && !spares && !rank.is_revocable() {
                    waiting.entry((Reverse(rank), id)).or_default().push(demand);
                }
            }
        }
        let known = std::mem::take(&mut self.lines);
        let lines = waiting.into_iter().map(|((rank, seat), demands)| {
            let line = known.get(&(rank, seat.clone())).copied();
            (line.unwrap_or_default(), rank, seat, demands)
        });
        let mut lines: Vec<_> = lines.collect();
        lines.sort_by_key(|(line, ..)| line.look);
        self.looks += 1;
        let mut next = Vec::new();
        for taken in 0..MOST_DEMANDS {
            let open = lines.iter_mut().filter(|(.., all)| all.len() > taken);
            for (line, rank, seat, demands) in open.take(MOST_DEMANDS - next.len()) {
                let place = line.next % demands.len();
                next.extend(demands.get(place).map(|it| (*rank, *seat, place, *it)));
                (line.look, line.next) = (self.looks, place + 1);
            }
        }
        let lines = lines.into_iter();
        let lines = lines.map(|(line, rank, seat, _)| ((rank, seat.clone()), line));
        self.lines = lines.collect();
        next.sort_by_key(|(rank, ..)| *rank);
        next
    }

    /// The agents that are to make room for a demand, where least harm is done first; none of those
    /// that are `taken` for others, and none for tasks that fit into what others `spare`.
    fn agents_for(
        &mut self,
        state: &State,
        seat: &SeatId,
        demand: &Demand,
        (taken, spare): (&BTreeSet<AgentId>, &mut Vec<Spare>),
        budgets: &mut Budgets,
    ) -> Vec<AgentId> {
        let Some(claimant) = Claimant::of(state, seat, demand) else {
            return Vec::new();
        };
        let matchers = claimant.matchers(state, seat);
        let domains = domains_of(&claimant, state, &self.rooms, &matchers);
        if finds_room(&claimant, state, &self.rooms, &matchers, &domains) {
            return Vec::new();
        }
        let will_do = |agent: &&Arc<Agent>| {
            let room = self
                .rooms
                .of(agent.id)
                .filter(|_| !taken.contains(&agent.id));
            room.is_some() && matchers.suits(agent) && domains.allow(agent)
        };
        let behind = (Bound::Excluded(self.last), Bound::Unbounded);
        let all = state.agents.range(behind);
        let all = all.chain(state.agents.range(..=self.last));
        let suiting = all.map(|(_, agent)| agent).filter(will_do);
        if claimant.is_gang() {
            let agents: Vec<Arc<Agent>> = suiting.take(MOST_AGENTS).cloned().collect();
            self.last = agents.last().map_or(self.last, |agent| agent.id);
            let victims = claimant.gather(state, &agents, budgets).into_iter();
            return victims.map(|victims| victims.agent).collect();
        }
        let mut left = claimant.count_on(spare, |it| matchers.suits(it) && domains.allow(it));
        let mut last = self.last;
        let mut found: Vec<Victims> = Vec::new();
        for agent in suiting.take(MOST_AGENTS) {
            last = agent.id;
            match claimant.look_at(state, agent, (claimant.left, 1), budgets) {
                Outlook::Room(count) => left = left.saturating_sub(count),
                Outlook::Victims(victims) => found.push(victims),
                Outlook::Nothing => {}
            }
        }
        found.sort_by_key(Victims::harm);
        let mut agents = Vec::new();
        for victims in found.into_iter().take(Preempt::MOST) {
            if left == 0 {
                break;
            }
            left = left.saturating_sub(victims.count);
            budgets.spend(state, &victims.tasks);
            spare.extend(claimant.leaves(state, &victims));
            agents.push(victims.agent);
        }
        self.last = last;
        agents
    }
}

/// What is asked of all agents together.
fn domains_of(
    claimant: &Claimant,
    state: &State,
    rooms: &Rooms,
    matchers: &Matchers<'_>,
) -> Domains {
    if claimant.demand.agent.is_some() {
        return Domains::default();
    }
    let all = rooms.all().chain(rooms.claimed());
    let suiting = all.filter(|room| matchers.suits(&room.agent));
    Domains::of(state, &claimant.demand, &claimant.template, suiting).with_any_first()
}

/// Whether agents have room for a task as things are, or for all that start together.
fn finds_room(
    claimant: &Claimant,
    state: &State,
    rooms: &Rooms,
    matchers: &Matchers<'_>,
    domains: &Domains,
) -> bool {
    let will_do = |room: &Room| {
        let is_home = claimant
            .demand
            .agent
            .is_none_or(|only| only == room.agent.id);
        is_home && matchers.suits(&room.agent) && domains.allow(&room.agent)
    };
    let least = amount(&claimant.template.resources);
    let best_first = rooms.order().iter().rev();
    let enough = best_first.take_while(|(_, free, _)| *free >= least);
    let keepers = rooms.keepers(state, &claimant.namespace);
    let others = enough.map(|(.., agent)| agent.0);
    let others = others.filter(|agent| !keepers.contains(agent));
    let mut with_room = keepers
        .iter()
        .copied()
        .chain(others)
        .filter_map(|agent| rooms.of(agent));
    let mut left = claimant.demand.least();
    with_room.any(|room| {
        let count = room.count_of(&claimant.template, left, &claimant.namespace);
        if count > 0 && will_do(room) {
            left = left.saturating_sub(count);
        }
        left == 0
    })
}
