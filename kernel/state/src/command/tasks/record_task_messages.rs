//! Records messages from tasks to their schedulers, and acknowledgements in the other direction.
//! See `state/task_messages.rs`.

use kelson_model::id::AgentId;
use kelson_model::request::Refusal;

use crate::command::agents::session::reject_stale_incarnation;
use crate::context::Context;
use crate::record::TaskMessageUpdate;
use crate::reply::Reply;
use crate::state::State;

/// Records the messages of one agent's tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordTaskMessages {
    /// The reporting agent.
    pub agent: AgentId,
    /// The incarnation of its session; an older one is refused.
    pub incarnation: u64,
    /// The updates. Messages that cannot be accepted now are ignored; the state shows which were
    /// accepted.
    pub tasks: Vec<TaskMessageUpdate>,
}

form!(RecordTaskMessages {
    agent,
    incarnation,
    tasks
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordTaskMessages,
) -> Result<Reply, Refusal> {
    if let Some(over) = reject_stale_incarnation(state, command.agent, command.incarnation) {
        return Ok(over);
    }
    for update in &command.tasks {
        state.record_task_messages(command.agent, update);
    }
    Ok(context.done(None))
}
