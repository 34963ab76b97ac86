//! EnforceLimit: tasks are given notice where a namespace holds more than its limit, and asks for
//! that. Who goes is found out here, whatever the leader thought.

use kelson_model::object::Namespace;

use crate::context::Context;
use crate::lifecycle::give_notice;
use crate::placement::to_be_told;
use crate::reply::Reply;
use crate::state::State;

/// Gives notice to tasks for which the limit of a namespace has no room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnforceLimit {
    /// Whose limit.
    pub namespace: Namespace,
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &EnforceLimit) -> Reply {
    for (agent, leaving) in to_be_told(state, &command.namespace) {
        give_notice(state, context, &command.namespace, agent, leaving);
    }
    context.done(None)
}
