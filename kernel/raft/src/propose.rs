//! Proposes payloads and returns the state machine's replies.

use bytes::Bytes;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use tokio::time::{Instant, sleep, timeout_at};

use super::error::ProposeError;
use super::member::{Member, RETRY_DELAY};
use super::state_machine::Position;
use super::types::{Payload, TypeConfig, position};
use kelson_kernel_runtime::faults::{Bug, has_bug};

/// Longest payload of an entry, in bytes; what is larger is staged in parts.
pub const MAX_PAYLOAD_BYTES: usize = 256 * 1024;

/// A proposal that has been committed, applied and published.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Committed {
    /// Its log position.
    pub at: Position,
    /// The state machine's reply.
    pub reply: Bytes,
}

impl Member {
    /// Proposes a payload and waits until it is committed and applied locally. Concurrent proposals
    /// share an fsync.
    ///
    /// Dropping the future does not cancel the proposal.
    ///
    /// # Errors
    /// See [`ProposeError`]. Only after `Unknown` or `Stopped` may the payload be in the log.
    pub async fn propose(&self, payload: impl Into<Bytes>) -> Result<Committed, ProposeError> {
        self.propose_fenced(payload.into(), None).await
    }

    /// Proposes a payload that is fenced by `term`.
    ///
    /// # Errors
    /// As [`propose`](Member::propose), and `TermOver` if the leader has changed.
    pub async fn propose_in_term(
        &self,
        term: u64,
        payload: impl Into<Bytes>,
    ) -> Result<Committed, ProposeError> {
        let term = (!has_bug(Bug::UnfencedTurn)).then_some(term);
        self.propose_fenced(payload.into(), term).await
    }

    async fn propose_fenced(
        &self,
        payload: Bytes,
        term: Option<u64>,
    ) -> Result<Committed, ProposeError> {
        self.check_payload(&payload)?;
        let deadline = Instant::now() + self.inner.config.request_timeout;
        loop {
            let (responder, answer) = ProgressResponder::complete_only();
            let request = self
                .inner
                .raft
                .write(Payload(payload.clone()))
                .responder(responder);
            let request = match term {
                Some(term) => request.with_leader(term),
                None => request,
            };
            request.await.map_err(|error| self.inner.stopped(&error))?;
            match timeout_at(deadline, answer).await {
                Err(_) => {
                    return Err(ProposeError::Unknown {
                        reason: "the request timed out".to_owned(),
                    });
                }
                Ok(Err(_)) => return Err(self.inner.stopped(&"the answer was dropped")),
                Ok(Ok(Ok(written))) => {
                    return Ok(Committed {
                        at: position(&written.log_id),
                        reply: written.data.0,
                    });
                }
                Ok(Ok(Err(error))) => match self.refusal(error, term) {
                    Some(refusal) => return Err(refusal),
                    None => self.retry(deadline).await?,
                },
            }
        }
    }

    /// Rejects a payload that this member cannot accept, whether or not it is the leader.
    pub fn check_payload(&self, payload: &Bytes) -> Result<(), ProposeError> {
        if self.inner.stop_reason.borrow().is_some() || *self.inner.stop.borrow() {
            return Err(self.inner.stopped(&"it has stopped"));
        }
        if payload.len() > MAX_PAYLOAD_BYTES {
            return Err(ProposeError::TooLarge {
                bytes: payload.len(),
            });
        }
        if self.inner.reserve.is_missing() && !self.inner.reserve.ensure() {
            return Err(ProposeError::DiskFull);
        }
        Ok(())
    }

    /// Maps a rejected write to an error. `None` means that it never reached the log and can be
    /// retried.
    fn refusal(
        &self,
        error: ClientWriteError<TypeConfig>,
        term: Option<u64>,
    ) -> Option<ProposeError> {
        match error {
            ClientWriteError::ForwardToLeader(_)
                if term.is_some_and(|term| term != self.term()) =>
            {
                term.map(|expected| ProposeError::TermOver { expected })
            }
            ClientWriteError::ForwardToLeader(forward) if self.may_lead_soon(&forward) => None,
            ClientWriteError::ForwardToLeader(forward) => Some(ProposeError::NotLeader {
                leader: forward.leader_id,
                address: forward.leader_node.map(|peer| peer.address),
            }),
            ClientWriteError::LogEntryDiscarded(_) => Some(ProposeError::Unknown {
                reason: "leadership was lost".to_owned(),
            }),
            ClientWriteError::ChangeMembershipError(error) => Some(ProposeError::Unknown {
                reason: error.to_string(),
            }),
            ClientWriteError::PreconditionFailed(_) => Some(ProposeError::TermOver {
                expected: term.unwrap_or_default(),
            }),
        }
    }

    async fn retry(&self, deadline: Instant) -> Result<(), ProposeError> {
        if Instant::now() + RETRY_DELAY >= deadline {
            return Err(ProposeError::NoLeaderInTime);
        }
        sleep(RETRY_DELAY).await;
        Ok(())
    }
}
