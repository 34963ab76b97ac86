//! Drains an ephemeral agent that announces its shutdown, and removes one that is due.

use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::principal::Principal;

use super::declare_gone::mark_gone_as;
use crate::context::Context;
use crate::record::{Agent, Drain};
use crate::state::State;

/// Starts or ends the drain of an agent that is about to be stored as attached. An operator's drain
/// stays as it is.
pub(super) fn on_register(state: &mut State, context: &Context, agent: &mut Agent) {
    if !state.has(Feature::EphemeralAgents) {
        return;
    }
    let Some(deadline) = agent.departure() else {
        agent.drain.take_if(|it| it.is_for_shutdown());
        return;
    };
    if agent.drain.is_none() {
        agent.drain = Some(Arc::new(Drain {
            by: Principal::kernel(),
            reason: Drain::SHUTDOWN.to_owned(),
            since: context.now,
            at: context.wall,
            deadline: Some(deadline),
        }));
        let message = format!(
            "{} is drained: {}; remaining tasks are stopped after {deadline}",
            agent.id,
            Drain::SHUTDOWN
        );
        state.push_event(context.event("AgentDrained", None, message));
    }
}

/// Marks an agent gone if it is ephemeral and its time has come. Returns whether it did.
pub(super) fn remove_if_due(state: &mut State, context: &Context, agent: &Agent) -> bool {
    if !state.is_removal_due(agent, context.now) {
        return false;
    }
    let how = match state.is_departing(agent) {
        true => "has shut down and left the cluster".to_owned(),
        false => {
            let away = context.now.since(agent.state_since).rounded();
            format!("is ephemeral, and was removed after {away} without contact")
        }
    };
    mark_gone_as(state, context, agent.id, &how);
    true
}
