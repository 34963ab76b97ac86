//! Lets the leader's concurrent proposals share one entry of the Raft log.
//!
//! *Flow:* a proposal is appended at once while few entries are in flight. Otherwise it waits, and
//! the next entry takes all that have queued. *Guarantees:* there is no batching timer. Each
//! command is applied on its own, with its own index and reply. A proposal fails in bounded time,
//! and never waits for entries of an earlier term.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kelson_kernel_raft::{Committed, MAX_PAYLOAD_BYTES, Member, ProposeError};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::storage::codec::group;

/// Enough to keep the disk, the followers and the apply thread busy together.
const MAX_IN_FLIGHT: usize = 4;
/// Bounds the time that an entry takes to apply, during which no state is published.
const MAX_COMMANDS: usize = 256;
const QUEUED_TIMEOUT: Duration = Duration::from_secs(10);

type Outcome = Result<Committed, ProposeError>;

/// The queue of the latest term.
#[derive(Default)]
pub(crate) struct GroupCommit(Mutex<Option<Arc<Queue>>>);

struct Queue {
    term: u64,
    /// One permit per entry in flight.
    slots: Semaphore,
    /// While it is not empty, one task waits for a slot.
    waiting: Mutex<VecDeque<Proposal>>,
}

struct Proposal {
    payload: Bytes,
    deadline: Instant,
    outcome: oneshot::Sender<Outcome>,
}

fn unknown(reason: &str) -> ProposeError {
    let reason = reason.to_owned();
    ProposeError::Unknown { reason }
}

impl GroupCommit {
    /// As [`Member::propose_in_term`].
    pub(crate) async fn propose(&self, member: &Member, term: u64, payload: Bytes) -> Outcome {
        let Some(queue) = self.queue_of(term) else {
            return member.propose_in_term(term, payload).await;
        };
        if let Ok(_slot) = queue.slots.try_acquire() {
            return member.propose_in_term(term, payload).await;
        }
        member.check_payload(&payload)?;
        let (outcome, answer) = oneshot::channel();
        let deadline = Instant::now() + QUEUED_TIMEOUT;
        let is_first = {
            let mut waiting = queue.waiting();
            waiting.push_back(Proposal {
                payload,
                deadline,
                outcome,
            });
            waiting.len() == 1
        };
        if is_first {
            queue.flush(member.clone());
        }
        match timeout_at(deadline, answer).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) | Err(_) => Err(unknown("the request timed out")),
        }
    }

    /// `None` if a later term has begun.
    fn queue_of(&self, term: u64) -> Option<Arc<Queue>> {
        let mut latest = self.0.lock();
        latest.take_if(|it| it.term < term);
        let latest = latest.get_or_insert_with(|| {
            Arc::new(Queue {
                term,
                slots: Semaphore::new(MAX_IN_FLIGHT),
                waiting: Mutex::default(),
            })
        });
        (latest.term == term).then(|| Arc::clone(latest))
    }
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, VecDeque<Proposal>> {
        self.waiting.lock()
    }

    /// Proposes the next group once a slot is free, and repeats while proposals remain.
    fn flush(self: Arc<Self>, member: Member) {
        tokio::spawn(async move {
            let _slot = self.slots.acquire().await;
            let (proposals, has_more) = self.take_group();
            if has_more {
                Arc::clone(&self).flush(member.clone());
            }
            if proposals.is_empty() {
                return;
            }
            let payloads = Vec::from_iter(proposals.iter().map(|it| &it.payload));
            let outcome = member.propose_in_term(self.term, group::pack(&payloads));
            let mut outcomes = split(outcome.await).into_iter();
            let mut last = Err(unknown("the entry has no reply"));
            for proposal in proposals {
                last = outcomes.next().unwrap_or(last);
                // Its proposer may have been cancelled.
                drop(proposal.outcome.send(last.clone()));
            }
        });
    }

    /// Takes the proposals that fit an entry, at least one, and drops those that have timed out.
    /// Also returns whether any remain.
    fn take_group(&self) -> (Vec<Proposal>, bool) {
        let (mut waiting, now) = (self.waiting(), Instant::now());
        while waiting.pop_front_if(|it| it.deadline <= now).is_some() {}
        let mut bytes = 0;
        let fitting = waiting.iter().take(MAX_COMMANDS).take_while(|it| {
            bytes += it.payload.len() + group::BYTES_PER_PART;
            bytes <= MAX_PAYLOAD_BYTES
        });
        let count = fitting.count().max(1).min(waiting.len());
        (waiting.drain(..count).collect(), !waiting.is_empty())
    }
}

/// The outcome of each command of a group, or a single error for all of them.
fn split(outcome: Outcome) -> Vec<Outcome> {
    let replies = outcome.and_then(|Committed { at, reply }| {
        let parts = group::unpack(&reply).map_err(|error| unknown(&error.to_string()))?;
        let committed = |part| {
            let reply = reply.slice_ref(part);
            Ok(Committed { at, reply })
        };
        Ok(parts.into_iter().map(committed).collect())
    });
    replies.unwrap_or_else(|error| vec![Err(error)])
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

    use std::collections::BTreeSet;

    use futures_util::future::join_all;
    use kelson_model::principal::Principal;
    use kelson_model::request::{Request, SetNamespace, Submission};
    use kelson_state::Reply;

    use crate::support;

    #[tokio::test]
    async fn concurrent_writes_share_entries_and_replay_to_the_same_state() {
        const WRITES: u64 = 600;
        let folder = tempfile::tempdir().unwrap();
        let kernel = support::start(folder.path()).await;
        let before = kernel.member().applied().index;
        let write = |number: u64| {
            kernel.submit(Submission {
                client: format!("client-{number}"),
                sequence: 1,
                since: kernel.state().time,
                principal: Principal::new("test", "test"),
                request: Request::SetNamespace(SetNamespace {
                    namespace: format!("team-{number}").parse().unwrap(),
                    weight: 2,
                }),
            })
        };
        let replies = join_all((0..WRITES).map(write)).await;
        assert!(kernel.member().applied().index - before < WRITES / 10);
        let (state, mut indexes) = (kernel.state(), BTreeSet::new());
        for (number, reply) in replies.into_iter().enumerate() {
            let Ok(Reply::Done { index, .. }) = reply else {
                panic!("{reply:?}");
            };
            let record = state.audit.iter().find(|it| it.index == index).unwrap();
            assert_eq!(record.target, format!("team-{number} weight 2"));
            assert!(indexes.insert(index));
        }
        kernel.member().shutdown().await;
        drop(kernel);
        let report = crate::storage::doctor::examine_directory(folder.path()).unwrap();
        assert_eq!(report.state.hash, state.hash().to_string());
    }
}
