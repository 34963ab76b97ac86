//! Cordons simulated agents on a cluster with real ones, because their tasks would not run.

use std::sync::Arc;

use kelson_model::agent::{AgentState, SIMULATED, TAKES_TASKS};
use kelson_model::feature::Feature;
use kelson_model::principal::Principal;

use crate::context::Context;
use crate::record::{Agent, Cordon};
use crate::state::State;

/// Updates the cordons for an agent that is about to be stored as attached.
pub(super) fn on_register(state: &mut State, context: &Context, agent: &mut Agent) {
    if !state.has(Feature::SimulatedAgents) {
        return;
    }
    if agent.is_simulated() {
        // A reconnect must not undo `kelson uncordon`.
        let known = state.agents.get(&agent.id);
        if known
            .is_none_or(|it| it.incarnation != agent.incarnation || it.state == AgentState::Gone)
        {
            set_cordon(agent, context, state.has_real_agents());
        }
    } else if !state.has_real_agents() {
        let simulated = state
            .agents
            .values()
            .filter(|it| it.is_simulated() && it.state != AgentState::Gone);
        for mut other in simulated.map(|it| Agent::clone(it)).collect::<Vec<_>>() {
            set_cordon(&mut other, context, true);
            other.capacity_version = state.next_capacity_version();
            state.put_agent(other);
        }
    }
}

fn set_cordon(agent: &mut Agent, context: &Context, has_real_agents: bool) {
    let mode = agent.description.attributes.get(SIMULATED);
    if has_real_agents && mode.is_none_or(|it| it != TAKES_TASKS) {
        agent.cordon.get_or_insert_with(|| {
            Arc::new(Cordon {
                by: Principal::kernel(),
                reason: Cordon::SIMULATION.to_owned(),
                at: context.wall,
            })
        });
    } else if agent.is_idle_simulation() {
        agent.cordon = None;
    }
}
