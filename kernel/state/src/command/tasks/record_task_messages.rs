//! RecordWords: what tasks of an agent have said to their schedulers, and what they have taken of
//! what these say; see `state/task_messages.rs`.

use kelson_model::id::AgentId;
use kelson_model::request::Refusal;

use crate::command::agents::session::refuse_older;
use crate::context::Context;
use crate::record::TaskWords;
use crate::reply::Reply;
use crate::state::State;

/// Records what tasks of one agent say.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordWords {
    /// Whose they are.
    pub agent: AgentId,
    /// The incarnation of its session; an older one is refused.
    pub incarnation: u64,
    /// What they say. What does not count now changes nothing; the state tells what did.
    pub tasks: Vec<TaskWords>,
}

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &RecordWords,
) -> Result<Reply, Refusal> {
    if let Some(over) = refuse_older(state, command.agent, command.incarnation) {
        return Ok(over);
    }
    for words in &command.tasks {
        state.record_words(command.agent, words);
    }
    Ok(context.done(None))
}
