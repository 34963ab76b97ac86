//! Starts evicting tasks from a namespace that exceeds an enforced quota. The victims are selected
//! here, regardless of what the leader computed.

use kelson_model::object::Namespace;

use crate::context::Context;
use crate::lifecycle::start_quota_eviction;
use crate::placement::quota_victims;
use crate::reply::Reply;
use crate::state::State;

/// Gives eviction notice to the tasks that exceed a namespace's quota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnforceQuota {
    /// The namespace whose quota is enforced.
    pub namespace: Namespace,
}

form!(EnforceQuota { namespace });

pub(crate) fn apply(state: &mut State, context: &Context, command: &EnforceQuota) -> Reply {
    for (agent, leaving) in quota_victims(state, &command.namespace) {
        start_quota_eviction(state, context, &command.namespace, agent, leaving);
    }
    context.done(None)
}
