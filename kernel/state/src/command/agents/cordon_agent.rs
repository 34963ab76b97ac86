//! CordonAgent: an agent gets no new tasks and keeps those that it has. ResumeAgent undoes it.

use std::sync::Arc;

use kelson_model::access::Role;
use kelson_model::request::{CordonAgent, Refusal};
use kelson_model::text;

use super::declare_gone::require_agent;
use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::record::{Agent, Cordon};
use crate::reply::Reply;
use crate::state::State;

form!(CordonAgent { agent, reason as Name });

impl ClientCommand for CordonAgent {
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
    command: &CordonAgent,
) -> Result<Reply, Refusal> {
    let agent = require_agent(state, command.agent)?;
    let cordon = Cordon {
        by: context.principal.clone(),
        reason: text::message(&command.reason),
        at: context.wall,
    };
    let message = match cordon.reason.as_str() {
        "" => format!("{} is cordoned", command.agent),
        reason => format!("{} is cordoned: {reason}", command.agent),
    };
    let capacity_version = state.next_capacity_version();
    state.put_agent(Agent {
        cordon: Some(Arc::new(cordon)),
        capacity_version,
        ..Agent::clone(&agent)
    });
    state.push_event(context.event("AgentCordoned", None, message));
    Ok(context.done(None))
}
