//! Drains or resumes an agent. A drained agent is not offered, and its tasks move off at their
//! schedulers' pace.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::request::{DrainAgent, Refusal, ResumeAgent};
use kelson_model::text;

use super::declare_gone::require_agent;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::fill_reservations;
use crate::record::{Agent, Drain};
use crate::reply::Reply;
use crate::state::State;

form!(DrainAgent { agent, reason as Name, deadline });
form!(ResumeAgent { agent });

impl ClientCommand for DrainAgent {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.agent.to_string())
    }
}

impl ClientCommand for ResumeAgent {
    fn required_role(&self, _: &State) -> (Role, AccessScope) {
        (Role::Operator, AccessScope::ClusterWide)
    }

    fn audit_target(&self) -> Option<String> {
        Some(self.agent.to_string())
    }
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &DrainAgent,
) -> Result<Reply, Refusal> {
    let agent = require_agent(state, command.agent)?;
    let drain = Drain {
        by: context.principal.clone(),
        reason: text::message(&command.reason),
        since: context.now,
        at: context.wall,
        deadline: command.deadline,
    };
    let why = match drain.reason.as_str() {
        "" => String::new(),
        reason => format!(": {reason}"),
    };
    let until = drain.deadline.map_or_else(String::new, |span| {
        format!("; remaining tasks are stopped after {span}")
    });
    set_drain(state, &agent, Some(drain));
    let message = format!(
        "{} is drained{why}; its tasks move off{until}",
        command.agent
    );
    state.push_event(context.event("AgentDrained", None, message));
    Ok(context.done(None))
}

pub(crate) fn apply_resume(
    state: &mut State,
    context: &Context,
    command: &ResumeAgent,
) -> Result<Reply, Refusal> {
    let agent = require_agent(state, command.agent)?;
    if agent.drain.is_some() || agent.cordon.is_some() {
        set_drain(state, &agent, None);
        let message = format!("{} accepts tasks again", command.agent);
        state.push_event(context.event("AgentResumed", None, message));
        fill_reservations(state, context, Some(command.agent));
    }
    Ok(context.done(None))
}

/// A drain replaces a cordon, and resuming ends both.
fn set_drain(state: &mut State, agent: &Agent, drain: Option<Drain>) {
    let capacity_version = state.next_capacity_version();
    state.put_agent(Agent {
        drain: drain.map(Arc::new),
        cordon: None,
        capacity_version,
        ..agent.clone()
    });
}
