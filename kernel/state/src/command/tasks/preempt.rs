//! Preempts tasks for an unplaceable demand of higher priority. The victims are selected here,
//! regardless of what the leader computed. For a gang, preemption is all-or-nothing.

use std::sync::Arc;

use kelson_model::id::AgentId;
use kelson_scheduler_api::SeatId;

use crate::context::Context;
use crate::lifecycle::claim_capacity;
use crate::placement::{
    DisruptionBudgets, MAX_PREEMPTED_AGENTS, PreemptionOutcome, Preemptor, SpareCapacity,
};
use crate::record::Agent;
use crate::reply::Reply;
use crate::state::State;

/// Frees capacity on agents for a demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Preempt {
    /// The seat that has the demand.
    pub seat: SeatId,
    /// The demand's key.
    pub key: u64,
    /// The candidate agents, tried in order until all tasks fit.
    pub agents: Vec<AgentId>,
}

impl Preempt {
    /// Maximum number of agents per entry, because all their tasks are scanned at once.
    pub const MAX_AGENTS: usize = MAX_PREEMPTED_AGENTS;
}

form!(Preempt { seat, key, agents });

pub(crate) fn apply(state: &mut State, context: &Context, command: &Preempt) -> Reply {
    let seat = state.seats.get(&command.seat);
    let demand = seat.and_then(|seat| {
        let mut rows = seat.demand.iter();
        rows.find(|row| row.key == command.key).cloned()
    });
    let claimant = demand.and_then(|demand| Preemptor::for_demand(state, &command.seat, &demand));
    let Some(claimant) = claimant else {
        return context.done(None);
    };
    let matchers = claimant.matchers(state, &command.seat);
    let mut budgets = DisruptionBudgets::new(state);
    if claimant.is_gang() {
        let agents = command.agents.iter().take(Preempt::MAX_AGENTS);
        let agents = agents.filter_map(|id| state.agents.get(id).cloned());
        let agents: Vec<Arc<Agent>> = agents.filter(|agent| matchers.matches(agent)).collect();
        let victims = claimant.gang_victims(state, &agents, &mut budgets);
        claim_capacity(state, context, &claimant.demand, &victims);
        return context.done(None);
    }
    // Only the leader knows which other demands rely on the spare capacity, so assume that each
    // listed agent is needed for at least one task. If that is too few, the leader proposes again.
    let named = u32::try_from(command.agents.len()).unwrap_or(u32::MAX);
    let mut left = claimant.unclaimed;
    if left > named {
        // Spare capacity that is missed here causes excess preemption only on the last agent,
        // because the leader counts all of it.
        let mut spare = SpareCapacity::from_claims(state, Preempt::MAX_AGENTS);
        let missing = claimant.consume_spare(&mut spare, |agent| matchers.matches(agent));
        left = missing.max(named);
    }
    for id in command.agents.iter().take(Preempt::MAX_AGENTS) {
        let agent = state.agents.get(id).cloned();
        let Some(agent) = agent.filter(|agent| left > 0 && matchers.matches(agent)) else {
            continue;
        };
        match claimant.evaluate_agent(state, &agent, (left, 1), &mut budgets) {
            PreemptionOutcome::Fits(count) => left = left.saturating_sub(count),
            PreemptionOutcome::Victims(victims) => {
                left = left.saturating_sub(victims.count);
                budgets.spend(state, &victims.tasks);
                claim_capacity(state, context, &claimant.demand, &[victims]);
            }
            PreemptionOutcome::Infeasible => {}
        }
    }
    context.done(None)
}
