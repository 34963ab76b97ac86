//! Commits messages from tasks to their schedulers.
//!
//! *Guarantees:* no entry is written for messages that are duplicates, do not fit in their seat or
//! exceed this member's rate limit. *Flow:* committed messages are acknowledged. The agent keeps
//! the rest and resends them on request.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::session::SessionEnd;
use kelson_proto::v1;
use kelson_scheduler_api::MAX_MESSAGE_BYTES;
use kelson_state::command::{Command, RecordTaskMessages, TaskMessageUpdate};
use kelson_state::{Reply, State};
use serde::de::IgnoredAny;

use crate::handle::kernel::Kernel;
use crate::sessions::{CloseReason, Session};

/// Maximum size of the messages in one entry: about half the entry limit.
const MAX_BYTES: usize = 120 << 10;
/// Encoding overhead per task and per message.
const HEADER_BYTES: usize = 40;

/// Commits as many of an agent's task messages as the limits allow and returns the
/// acknowledgements.
///
/// # Errors
/// The session is over, or a message is malformed.
pub(crate) async fn record_task_messages(
    kernel: &Kernel,
    session: &Session,
    messages: v1::Words,
) -> Result<Vec<v1::WordAck>, CloseReason> {
    let messages: Vec<TaskMessageUpdate> = messages.tasks.into_iter().map(from_proto).collect();
    let mut sent = messages.iter().flat_map(|messages| &messages.messages);
    if !sent.all(|body| is_message(body)) {
        let message = format!("a task message must be JSON of at most {MAX_MESSAGE_BYTES} bytes");
        return Err(CloseReason::new(SessionEnd::Misspoken, message));
    }
    let tasks = admitted(kernel, session.agent, &messages);
    if !tasks.is_empty() {
        let command = RecordTaskMessages {
            agent: session.agent,
            incarnation: session.incarnation,
            tasks,
        };
        match kernel.propose(Command::RecordTaskMessages(command)).await {
            Ok(Reply::SessionOver { end, refusal }) => {
                return Err(CloseReason::new(
                    end,
                    format!("{refusal}; {}", refusal.hint),
                ));
            }
            // An older cluster version refuses this command, and the agent resends later.
            Ok(_) => {}
            Err(error) => return Err(CloseReason::new(SessionEnd::Unavailable, error.to_string())),
        }
    }
    let state = kernel.state();
    let acks = messages
        .iter()
        .map(|messages| ack(&state, session.agent, messages));
    Ok(acks.collect())
}

fn from_proto(messages: v1::TaskWords) -> TaskMessageUpdate {
    TaskMessageUpdate {
        task: TaskId(messages.task),
        first: messages.first,
        messages: messages.said,
        acknowledged: messages.taken,
        recorded: messages.recorded,
    }
}

fn is_message(body: &str) -> bool {
    body.len() <= MAX_MESSAGE_BYTES && serde_json::from_str::<IgnoredAny>(body).is_ok()
}

/// Selects the messages to commit now and charges them to their seats' rate limits.
fn admitted(kernel: &Kernel, agent: AgentId, all: &[TaskMessageUpdate]) -> Vec<TaskMessageUpdate> {
    let (state, limiter) = (kernel.state(), &kernel.sessions().message_limiter);
    let tasks = fit_entry(all.iter().filter(|messages| {
        let task = state.tasks.get(messages.task);
        task.is_some_and(|task| limiter.admits(task.seat()))
            && state.has_message_changes(agent, messages)
    }));
    limiter.charge(tasks.iter().filter_map(|messages| {
        let sent: usize = messages
            .messages
            .iter()
            .map(|body| HEADER_BYTES + body.len())
            .sum();
        Some((state.tasks.get(messages.task)?.seat(), HEADER_BYTES + sent))
    }));
    tasks
}

/// The longest prefix that fits in an entry.
fn fit_entry<'a>(all: impl Iterator<Item = &'a TaskMessageUpdate>) -> Vec<TaskMessageUpdate> {
    let mut bytes = 0;
    let mut fitting = Vec::new();
    for messages in all {
        bytes += HEADER_BYTES;
        let fits = |body: &&String| {
            bytes += HEADER_BYTES + body.len();
            bytes <= MAX_BYTES
        };
        let sent = messages.messages.iter().take_while(fits).cloned().collect();
        fitting.push(TaskMessageUpdate {
            task: messages.task,
            first: messages.first,
            messages: sent,
            acknowledged: messages.acknowledged,
            recorded: messages.recorded,
        });
        if bytes > MAX_BYTES {
            break;
        }
    }
    fitting
}

/// Acknowledges a task's committed messages.
fn ack(state: &State, agent: AgentId, messages: &TaskMessageUpdate) -> v1::WordAck {
    let count = u64::try_from(messages.messages.len()).unwrap_or(u64::MAX);
    let last = messages.first.saturating_add(count).saturating_sub(1);
    let task = state.tasks.get(messages.task);
    let is_known = task.is_some_and(|task| task.agent() == agent);
    let (sent, has_taken) = match (is_known, state.mailbox_of(messages.task)) {
        // There is no recipient anymore, so acknowledge everything.
        (false, _) => (last, true),
        (true, None) => (messages.recorded, true),
        (true, Some(mailbox)) => {
            let waiting = mailbox.first_waiting();
            let sent = mailbox.last_received.max(messages.recorded);
            (
                sent,
                waiting.is_none_or(|first| first > messages.acknowledged),
            )
        }
    };
    v1::WordAck {
        task: messages.task.0,
        said: sent,
        again: sent < last || !has_taken,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_truncated_to_one_entry_in_order() {
        let messages = |task| TaskMessageUpdate {
            task: TaskId(task),
            first: 1,
            messages: vec!["1".repeat(MAX_MESSAGE_BYTES); 20],
            acknowledged: 0,
            recorded: 0,
        };
        let all: Vec<TaskMessageUpdate> = (0..9).map(messages).collect();
        let fitting = fit_entry(all.iter());
        let counts: Vec<usize> = fitting
            .iter()
            .map(|messages| messages.messages.len())
            .collect();
        assert_eq!(counts, [20, 9]);
    }
}
