//! Preemption: for which demands others are asked to give way, and on which agents.
//!
//! *Flow:* the leader looks again and again while there are priorities. Of the demands that find no
//! room anywhere the most urgent are taken, and each is held against some of the agents that suit
//! it; where least harm is done, a command asks for room. *Guarantees:* who gives way is found out
//! once more when that is applied (`command/preempt.rs`); nobody does where room is on its way, nor
//! for a part of the tasks that start together.
//! *Caveats:* a look takes [`MOST_DEMANDS`] demands and for each [`MOST_AGENTS`] agents. The next
//! one goes on behind them, so that what is best among them need not be the best of all.

use std::cmp::Reverse;
use std::ops::Bound;
use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_model::priority::Priority;

use crate::allocator::{Budgets, Claimant, Outlook, Rooms, Victims};
use crate::command::Preempt;
use crate::port::{Demand, SeatId};
use crate::record::Agent;
use crate::state::State;

/// Demands of one look.
const MOST_DEMANDS: usize = 16;
/// Agents that a demand is held against in one look, of those that suit it.
const MOST_AGENTS: usize = 256;

/// What a leader remembers from look to look.
#[derive(Debug, Default)]
pub struct Lookout {
    rooms: Rooms,
    /// The agent that was looked at last.
    last: AgentId,
    /// How many demands the next look passes over: nothing could be done for them.
    passed: usize,
}

impl Lookout {
    /// Says for which demands room is to be made, and where.
    pub fn look(&mut self, state: &State) -> Vec<Preempt> {
        if !state.has_ranks() {
            return Vec::new();
        }
        self.rooms.follow(&state.agents);
        let mut waiting: Vec<(Reverse<Priority>, &SeatId, &Demand)> = Vec::new();
        for (id, seat) in &state.seats {
            let open = seat.demand.iter();
            let open = open.filter(|demand| demand.count > 0 && !demand.spares_others);
            let ranked = open.map(|demand| {
                let rank = state.priority_of(demand.workload, demand.template);
                (Reverse(rank), id, demand)
            });
            waiting.extend(ranked.filter(|(rank, ..)| !rank.0.is_revocable()));
        }
        waiting.sort_by_key(|(rank, ..)| *rank);
        let passed = self.passed.checked_rem(waiting.len()).unwrap_or(0);
        waiting.rotate_left(passed);
        let mut budgets = Budgets::of(state);
        let mut wanted = Vec::new();
        for (_, seat, demand) in waiting.into_iter().take(MOST_DEMANDS) {
            let agents = self.agents_for(state, seat, demand, &mut budgets);
            if !agents.is_empty() {
                wanted.push(Preempt {
                    seat: seat.clone(),
                    key: demand.key,
                    agents,
                });
            }
        }
        self.passed = if wanted.is_empty() {
            passed + MOST_DEMANDS
        } else {
            0
        };
        wanted
    }

    /// The agents that are to make room for a demand, where least harm is done first.
    fn agents_for(
        &mut self,
        state: &State,
        seat: &SeatId,
        demand: &Demand,
        budgets: &mut Budgets,
    ) -> Vec<AgentId> {
        let Some(claimant) = Claimant::of(state, seat, demand) else {
            return Vec::new();
        };
        let matchers = claimant.matchers(state, seat);
        let domains = claimant.domains(state, &self.rooms, &matchers);
        if claimant.finds_room(state, &self.rooms, &matchers, &domains) {
            return Vec::new();
        }
        let will_do = |agent: &&Arc<Agent>| {
            let room = self.rooms.of(agent.id);
            room.is_some_and(|room| matchers.suits(agent) && domains.allow(room))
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
        let mut left = claimant.left;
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
            agents.push(victims.agent);
        }
        self.last = last;
        agents
    }
}
