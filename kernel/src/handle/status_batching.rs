//! Batches concurrent agent updates into one log entry.
//!
//! *Flow:* updates queue while an entry is in flight, and the next entry drains the queue. Under a
//! backlog, several entries are pipelined. *Guarantees:* there is no batching timer, so a single
//! update is proposed immediately. A batch shares one fsync and one hop to the leader, and each
//! caller gets its own reply. Each session queues at most one update, and an entry is limited to
//! [`MAX_BYTES`]. *Assumes:* the commands are idempotent.

use std::collections::VecDeque;

use kelson_state::Reply;
use kelson_state::command::{AgentBatch, AgentCommand, Command};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;

use crate::handle::kernel::Kernel;

/// Maximum size of a batch, unless a single command is larger: about half the entry limit.
const MAX_BYTES: usize = 120 << 10;
/// Maximum commands per batch, so that applying it takes at most a few milliseconds.
const MAX_COMMANDS: usize = 1_000;
/// Maximum number of entries in flight.
const MAX_IN_FLIGHT: usize = 4;
/// Queue length at which another entry is pipelined. Smaller batches would load the log and every
/// state watcher.
const PIPELINE_THRESHOLD: usize = 250;

/// A command's reply, or an error message.
type Outcome = Result<Reply, String>;

struct PendingUpdate {
    command: AgentCommand,
    bytes: usize,
    outcome: oneshot::Sender<Outcome>,
}

/// The queue of agent updates that have not been proposed yet.
#[derive(Default)]
pub(crate) struct StatusBatcher {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    waiting: VecDeque<PendingUpdate>,
    in_flight: usize,
}

impl StatusBatcher {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Enqueues an update. Returns true if the caller must start a flush.
    fn add(&self, pending: PendingUpdate) -> bool {
        let mut inner = self.lock();
        inner.waiting.push_back(pending);
        let begins = match inner.in_flight {
            0 => true,
            in_flight => in_flight < MAX_IN_FLIGHT && inner.waiting.len() >= PIPELINE_THRESHOLD,
        };
        inner.in_flight += usize::from(begins);
        begins
    }

    /// Takes the next batch. If the queue is empty, releases the caller's in-flight slot.
    fn take_batch(&self) -> Vec<PendingUpdate> {
        let mut inner = self.lock();
        let mut bytes = 0;
        let fits = |pending: &&PendingUpdate| {
            bytes += pending.bytes;
            bytes <= MAX_BYTES
        };
        let count = inner
            .waiting
            .iter()
            .take(MAX_COMMANDS)
            .take_while(fits)
            .count();
        let count = count.max(1).min(inner.waiting.len());
        if count == 0 {
            inner.in_flight -= 1;
        }
        inner.waiting.drain(..count).collect()
    }
}

impl Kernel {
    /// Proposes an agent's command as part of a batch, forwarding it to the leader if needed.
    ///
    /// # Errors
    /// A message that explains why there is no reply.
    pub(crate) async fn propose_batched(&self, command: AgentCommand) -> Outcome {
        let (outcome, receiver) = oneshot::channel();
        let pending = PendingUpdate {
            bytes: command.bytes(),
            command,
            outcome,
        };
        if self.status_batcher().add(pending) {
            // The task exits when the queue is empty. The proposal timeout bounds each batch.
            tokio::spawn(flush(self.clone()));
        }
        receiver
            .await
            .unwrap_or_else(|_| Err("the kernel is shutting down".to_owned()))
    }
}

async fn flush(kernel: Kernel) {
    loop {
        let pending = kernel.status_batcher().take_batch();
        let (mut commands, outcomes): (Vec<AgentCommand>, Vec<_>) = pending
            .into_iter()
            .map(|pending| (pending.command, pending.outcome))
            .unzip();
        let command = match (commands.pop(), commands.is_empty()) {
            (None, _) => return,
            (Some(only), true) => Command::from(only),
            (Some(last), false) => {
                commands.push(last);
                Command::AgentBatch(AgentBatch { commands })
            }
        };
        let replies = match kernel.propose(command).await {
            Ok(Reply::Together(replies)) => replies.into_iter().map(Ok).collect(),
            Ok(reply) => vec![Ok(reply); outcomes.len()],
            Err(error) => vec![Err(error.to_string()); outcomes.len()],
        };
        for (outcome, reply) in outcomes.into_iter().zip(replies) {
            // The caller may have been cancelled.
            let _ = outcome.send(reply);
            // Yield so that heartbeats are not starved.
            consume_budget().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kelson_model::agent::AgentState;
    use kelson_model::id::AgentId;
    use kelson_state::command::SetAgentState;

    fn pending(bytes: usize) -> PendingUpdate {
        let command = AgentCommand::State(SetAgentState {
            agent: AgentId(1),
            incarnation: 1,
            session: None,
            state: AgentState::Ready,
            is_leaving: false,
        });
        PendingUpdate {
            command,
            bytes,
            outcome: oneshot::channel().0,
        }
    }

    #[test]
    fn batches_respect_their_limits_and_are_pipelined_under_a_backlog() {
        let batch = StatusBatcher::default();
        let begun = (0..2 * MAX_COMMANDS)
            .filter(|_| batch.add(pending(1)))
            .count();
        assert_eq!(begun, MAX_IN_FLIGHT);
        assert_eq!(batch.take_batch().len(), MAX_COMMANDS);
        assert_eq!(batch.take_batch().len(), MAX_COMMANDS);
        for _ in 0..4 {
            assert!(!batch.add(pending(MAX_BYTES / 2)));
        }
        assert!(!batch.add(pending(2 * MAX_BYTES)), "it goes alone");
        let sizes: Vec<usize> = (0..MAX_IN_FLIGHT)
            .map(|_| batch.take_batch().len())
            .collect();
        assert_eq!(sizes, [2, 2, 1, 0]);
        assert!(!batch.add(pending(1)), "it goes with the next one");
        assert_eq!(batch.take_batch().len(), 1);
        for _ in 1..MAX_IN_FLIGHT {
            assert!(batch.take_batch().is_empty());
        }
        assert!(batch.add(pending(1)), "it comes alone");
        assert!(!batch.add(pending(1)), "there is one under way");
    }
}
