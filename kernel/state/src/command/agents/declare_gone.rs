//! Declares an agent permanently gone, which immediately marks its tasks lost. It is rejected until
//! the agent's fenced tasks have stopped.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::access::Role;
use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::request::{DeclareGone, Refusal};
use kelson_model::text::pluralize;
use kelson_model::time::WallTime;

use crate::access_scope::AccessScope;
use crate::command::ClientCommand;
use crate::context::Context;
use crate::lifecycle::{live_on, mark_lost, move_reservations};
use crate::record::Agent;
use crate::reply::{Reply, refusal};
use crate::state::State;

form!(DeclareGone { agent });

impl ClientCommand for DeclareGone {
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
    command: &DeclareGone,
) -> Result<Reply, Refusal> {
    let agent = require_agent(state, command.agent)?;
    match agent.state {
        AgentState::Ready => Err(refusal(
            Code::AgentReachable,
            format!("{} is reachable, so it cannot be declared gone", agent.id),
            format!(
                "`kelson agents drain {}` moves its tasks off; stop the agent before declaring it gone",
                agent.id
            ),
        )),
        AgentState::Gone => Ok(context.done(None)),
        AgentState::Unreachable => {
            ensure_fenced_off(state, context, &agent)?;
            // The operator has asked for these tasks to be replaced.
            for task in live_on(state, command.agent) {
                state.account_for(task);
            }
            mark_gone(state, context, command.agent);
            Ok(context.done(None))
        }
    }
}

/// Refuses while a fenced task may still run on an agent that cannot be reached.
fn ensure_fenced_off(state: &State, context: &Context, agent: &Agent) -> Result<(), Refusal> {
    if !state.has(Feature::FenceWait) {
        return Ok(());
    }
    let last = state.last_fenced(agent);
    let Some((ended, task)) = last.filter(|(ended, _)| *ended > context.now) else {
        return Ok(());
    };
    let left = ended.since(context.now);
    let until = WallTime(context.wall.0.saturating_add(left.0));
    Err(refusal(
        Code::FenceOpen,
        format!(
            "{task} is fenced, and may run on {} for {} more, until {until}",
            agent.id,
            left.rounded()
        ),
        "retry after that time: the task stops itself, and must not overlap with its replacement",
    ))
}

/// Looks up an agent named by a user.
///
/// # Errors
/// There is no such agent.
pub(crate) fn require_agent(state: &State, id: AgentId) -> Result<Arc<Agent>, Refusal> {
    state.agents.get(&id).cloned().ok_or_else(|| {
        refusal(
            Code::NoSuchAgent,
            format!("there is no agent {id}"),
            "see `kelson agents`",
        )
    })
}

/// Marks an agent gone and its tasks lost.
pub(crate) fn mark_gone(state: &mut State, context: &Context, id: AgentId) {
    mark_gone_as(state, context, id, "was declared gone");
}

/// Like [`mark_gone`], with the words that follow the agent's ID in the event.
pub(super) fn mark_gone_as(state: &mut State, context: &Context, id: AgentId, how: &str) {
    let Some(agent) = state.agents.get(&id).cloned() else {
        return;
    };
    let mut agent = Arc::unwrap_or_clone(agent);
    agent.state = AgentState::Gone;
    agent.state_since = context.now;
    agent.state_at = context.wall;
    agent.is_awaited = false;
    // Invalidates all earlier sessions, on any member.
    agent.session = context.index;
    agent.capacity_version = state.next_capacity_version();
    state.put_agent(agent);
    state.touch_lease(id);
    // If it returns, it reports its tasks again.
    state.put_unknown_tasks(id, OrdMap::new());
    let tasks = live_on(state, id);
    let count = u64::try_from(tasks.len()).unwrap_or(u64::MAX);
    let message = format!("{id} {how}; {} there lost", pluralize(count, "task"));
    state.push_event(context.event("AgentGone", None, message));
    for task in tasks {
        mark_lost(state, context, task, "its agent is gone");
    }
    move_reservations(state, context, id);
}
