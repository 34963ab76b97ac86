//! Marks an agent ready, unreachable or gone.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::id::{AgentId, Index};
use kelson_model::text::pluralize;
use serde::Deserialize;

use super::declare_gone::mark_gone;
use super::session::unknown_agent;
use crate::context::Context;
use crate::lifecycle::{fill_reservations, live_on};
use crate::reply::Reply;
use crate::state::State;

/// Sets the reachability of an agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SetAgentState {
    /// The agent.
    pub agent: AgentId,
    /// The incarnation concerned. A newer one is unaffected.
    pub incarnation: u64,
    /// The session concerned. A newer one is unaffected; `None` matches any.
    #[serde(default)]
    pub session: Option<Index>,
    /// The new state.
    pub state: AgentState,
    /// Whether the agent reports this itself while shutting down.
    #[serde(default)]
    pub is_leaving: bool,
}

form!(SetAgentState {
    agent,
    incarnation,
    session,
    state,
    is_leaving
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &SetAgentState) -> Reply {
    let Some(agent) = state.agents.get(&command.agent).cloned() else {
        return unknown_agent(command.agent);
    };
    let is_stale = agent.incarnation != command.incarnation
        || command
            .session
            .is_some_and(|session| session != agent.session);
    if is_stale || agent.state == command.state {
        return context.done(None);
    }
    if command.state == AgentState::Gone {
        mark_gone(state, context, command.agent);
        return context.done(None);
    }
    let mut agent = Arc::unwrap_or_clone(agent);
    agent.state = command.state;
    agent.state_since = context.now;
    if command.state != AgentState::Ready && !command.is_leaving {
        // Invalidates all earlier sessions, on any member.
        agent.session = context.index;
    }
    agent.state_at = context.wall;
    if super::ephemeral::remove_if_due(state, context, &agent) {
        return context.done(None);
    }
    // An announced shutdown is no sign of a network failure.
    agent.is_written_off = command.state == AgentState::Unreachable && state.is_departing(&agent);
    agent.capacity_version = state.next_capacity_version();
    let id = agent.id;
    let (reason, message) = if command.state == AgentState::Ready {
        ("AgentReady", format!("{id} can be reached again"))
    } else if command.is_leaving {
        let message =
            format!("{id} is shutting down; it gets no new tasks until it attaches again");
        ("AgentLeaving", message)
    } else {
        let tasks = pluralize(state.live_on(id), "task");
        let message = format!("{id} cannot be reached; {tasks} there: not replaced yet");
        ("AgentUnreachable", message)
    };
    state.push_event(context.event(reason, None, message));
    state.put_agent(agent);
    fill_reservations(state, context, Some(id));
    for task in live_on(state, id) {
        state.touch_task(task);
    }
    context.done(None)
}
