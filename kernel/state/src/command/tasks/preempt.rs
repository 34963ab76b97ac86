//! Preempt: agents make room for a demand of higher priority that finds none. Who gives way is
//! found out here, whatever the leader thought; of tasks that start together for all, or nobody.

use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_scheduler_api::SeatId;

use crate::context::Context;
use crate::lifecycle::claim_room;
use crate::placement::{Budgets, Claimant, MOST_PREEMPTED_AGENTS, Outlook, Spare};
use crate::record::Agent;
use crate::reply::Reply;
use crate::state::State;

/// Has agents make room for a demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preempt {
    /// Whose demand.
    pub seat: SeatId,
    /// Its key.
    pub key: u64,
    /// Where, in the order in which they are asked until there is room for all.
    pub agents: Vec<AgentId>,
}

impl Preempt {
    /// Agents of one entry, at most: what runs there is gone through at once.
    pub const MOST: usize = MOST_PREEMPTED_AGENTS;
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &Preempt) -> Reply {
    let seat = state.seats.get(&command.seat);
    let demand = seat.and_then(|seat| {
        let mut rows = seat.demand.iter();
        rows.find(|row| row.key == command.key).cloned()
    });
    let claimant = demand.and_then(|demand| Claimant::of(state, &command.seat, &demand));
    let Some(claimant) = claimant else {
        return context.done(None);
    };
    let matchers = claimant.matchers(state, &command.seat);
    let mut budgets = Budgets::of(state);
    if claimant.is_gang() {
        let agents = command.agents.iter().take(Preempt::MOST);
        let agents = agents.filter_map(|id| state.agents.get(id).cloned());
        let agents: Vec<Arc<Agent>> = agents.filter(|agent| matchers.suits(agent)).collect();
        let victims = claimant.gather(state, &agents, &mut budgets);
        claim_room(state, context, &claimant.demand, &victims);
        return context.done(None);
    }
    // Only the leader knows who else counts on what is spare: each agent that it names is needed
    // for one task at least. Where that is too few, it asks again.
    let named = u32::try_from(command.agents.len()).unwrap_or(u32::MAX);
    let mut left = claimant.left;
    if left > named {
        // What is not counted here is too much on the last agent alone: the leader counts all.
        let mut spare = Spare::of(state, Preempt::MOST);
        let missing = claimant.count_on(&mut spare, |agent| matchers.suits(agent));
        left = missing.max(named);
    }
    for id in command.agents.iter().take(Preempt::MOST) {
        let agent = state.agents.get(id).cloned();
        let Some(agent) = agent.filter(|agent| left > 0 && matchers.suits(agent)) else {
            continue;
        };
        match claimant.look_at(state, &agent, (left, 1), &mut budgets) {
            Outlook::Room(count) => left = left.saturating_sub(count),
            Outlook::Victims(victims) => {
                left = left.saturating_sub(victims.count);
                budgets.spend(state, &victims.tasks);
                claim_room(state, context, &claimant.demand, &[victims]);
            }
            Outlook::Nothing => {}
        }
    }
    context.done(None)
}
