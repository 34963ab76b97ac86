//! Batches ReadIndex requests for linearizable reads.
//!
//! *Flow*: one task takes all queued readers and obtains one read index, from the leader if this
//! member is a follower. Each reader then waits until that index is applied locally. *Guarantees*:
//! a barrier starts after its last reader arrived, and only one is in flight. *Caveats*: a reader
//! that arrives during a barrier waits for the next.

use std::time::Duration;

use kelson_proto::v1;
use kelson_proto::v1::read_index_reply::Outcome;
use openraft::errors::{
    ForwardReason, ForwardToLeader, LinearizableReadError, RaftError as ApiError,
};
use openraft::{Raft, ReadPolicy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::dialer::Lane;
use super::error::ReadError;
use super::member::RETRY_DELAY;
use super::peers::Peers;
use super::replica::Replica;
use super::types::TypeConfig;
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// The queue's capacity. Further readers wait.
const MAX_QUEUED: usize = 1024;
/// Timeout before a request to the leader is retried.
const LEADER_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How long the leader tries on behalf of a follower, which asks again.
const FOLLOWER_REQUEST_TIMEOUT: Duration = Duration::from_millis(900);

type IndexResult = Result<u64, ReadError>;

struct Reader {
    /// Whether only this member's own leadership counts.
    is_for_leader: bool,
    answer: oneshot::Sender<IndexResult>,
}

/// A shared handle for requesting read indexes.
#[derive(Clone)]
pub(crate) struct Reads {
    readers: mpsc::Sender<Reader>,
}

impl Reads {
    /// Returns the handle and the task's end of the queue.
    pub(crate) fn new() -> (Self, ReadRequests) {
        let (readers, requests) = mpsc::channel(MAX_QUEUED);
        (Self { readers }, ReadRequests { requests })
    }

    /// Returns the index that a linearizable read must wait for, on any member.
    pub(crate) async fn index(&self) -> IndexResult {
        self.ask(false).await
    }

    /// Like [`Self::index`], but fails unless this member is the leader.
    pub(crate) async fn index_as_leader(&self) -> IndexResult {
        self.ask(true).await
    }

    async fn ask(&self, is_for_leader: bool) -> IndexResult {
        let stopped = || ReadError::Stopped {
            reason: "it was shut down".to_owned(),
        };
        let (answer, outcome) = oneshot::channel();
        let reader = Reader {
            is_for_leader,
            answer,
        };
        self.readers.send(reader).await.map_err(|_| stopped())?;
        outcome.await.unwrap_or_else(|_| Err(stopped()))
    }
}

/// The queued read requests.
pub(crate) struct ReadRequests {
    requests: mpsc::Receiver<Reader>,
}

/// Makes barriers until the member stops.
pub(crate) async fn run_reads(
    requests: ReadRequests,
    raft: Raft<TypeConfig, Replica>,
    peers: Peers,
    member: u64,
    max_wait: Duration,
    watchdog: WatchdogHandle,
    mut stopping: watch::Receiver<bool>,
) {
    tokio::select! {
        () = answer_all(requests, &raft, &peers, member, max_wait, &watchdog) => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
}

async fn answer_all(
    mut requests: ReadRequests,
    raft: &Raft<TypeConfig, Replica>,
    peers: &Peers,
    member: u64,
    max_wait: Duration,
    watchdog: &WatchdogHandle,
) {
    let mut readers = Vec::new();
    watchdog.waiting("for readers", None);
    while requests.requests.recv_many(&mut readers, MAX_QUEUED).await > 0 {
        let is_for_leader = readers.iter().all(|reader| reader.is_for_leader);
        let max_wait = if is_for_leader {
            FOLLOWER_REQUEST_TIMEOUT.min(max_wait)
        } else {
            max_wait
        };
        watchdog.working("asks for a read index", max_wait * 2);
        let barrier = Barrier {
            raft,
            peers,
            member,
            deadline: Instant::now() + max_wait,
        };
        let mut outcome = barrier.as_leader(is_for_leader).await;
        if let Err(error @ ReadError::NotLeader { .. }) = &outcome {
            let (own, others) = readers
                .drain(..)
                .partition::<Vec<_>, _>(|reader| reader.is_for_leader);
            for reader in own {
                let _ = reader.answer.send(Err(error.clone()));
            }
            readers = others;
            if !readers.is_empty() {
                outcome = barrier.anywhere().await;
            }
        }
        for reader in readers.drain(..) {
            let _ = reader.answer.send(outcome.clone());
        }
        watchdog.waiting("for readers", None);
    }
}

struct Barrier<'a> {
    raft: &'a Raft<TypeConfig, Replica>,
    peers: &'a Peers,
    member: u64,
    deadline: Instant,
}

impl Barrier<'_> {
    /// Makes one local ReadIndex attempt.
    async fn attempt(&self) -> Result<IndexResult, ForwardToLeader<TypeConfig>> {
        let linearizer = self.raft.get_read_linearizer(ReadPolicy::ReadIndex);
        match timeout_at(self.deadline, linearizer).await {
            Err(_) => Ok(Err(ReadError::NoQuorumInTime)),
            Ok(Ok(linearizer)) => Ok(Ok(linearizer.read_log_id().index())),
            Ok(Err(ApiError::Fatal(error))) => Ok(Err(ReadError::Stopped {
                reason: error.to_string(),
            })),
            Ok(Err(ApiError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(forward)
            }
            Ok(Err(ApiError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                Err(ForwardToLeader::empty().with_reason(ForwardReason::LeaseExpired))
            }
        }
    }

    /// Obtains the read index locally. It waits for an election only for readers that accept any
    /// leader.
    async fn as_leader(&self, is_for_leader: bool) -> IndexResult {
        loop {
            match self.attempt().await {
                Ok(outcome) => return outcome,
                Err(forward) => {
                    let is_lost = forward.reason == ForwardReason::NotLeader
                        && (is_for_leader || forward.leader_id.is_some())
                        && forward.leader_id != Some(self.member);
                    if is_lost || forward.reason == ForwardReason::LeadershipTransfer {
                        return Err(ReadError::NotLeader {
                            leader: forward.leader_id,
                        });
                    }
                }
            }
            self.pause().await?;
        }
    }

    /// Obtains the read index from whichever member is the leader.
    async fn anywhere(&self) -> IndexResult {
        loop {
            match self.attempt().await {
                Ok(outcome) => return outcome,
                Err(ForwardToLeader {
                    leader_id: Some(leader),
                    leader_node: Some(peer),
                    ..
                }) if leader != self.member => {
                    if let Some(index) = self.ask_leader(leader, &peer.address).await {
                        return Ok(index);
                    }
                }
                Err(_) => {}
            }
            self.pause().await?;
        }
    }

    async fn pause(&self) -> Result<(), ReadError> {
        if Instant::now() + RETRY_DELAY >= self.deadline {
            return Err(ReadError::NoQuorumInTime);
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }

    /// Requests the read index from the leader. `None` means retry.
    async fn ask_leader(&self, leader: u64, address: &str) -> Option<u64> {
        let link = self.peers.link(leader, address);
        let mut client = link.client(Lane::Urgent).ok()?;
        let request = v1::ReadIndexRequest {
            envelope: Some(self.peers.envelope(leader)),
        };
        let attempt = link.attempt(Lane::Urgent);
        let limit = LEADER_TIMEOUT.min(self.deadline.duration_since(Instant::now()));
        let reply = timeout(limit, client.read_index(request)).await.ok()?;
        match attempt.finish(reply).ok()?.into_inner().outcome? {
            Outcome::Index(index) => Some(index),
            Outcome::OtherLeader(_) | Outcome::NoQuorum(_) => None,
        }
    }
}
