//! Raft membership changes and leadership transfer, one at a time on the leader.
//!
//! *Flow*: a new member is a learner until it has caught up. A voter change uses joint consensus
//! and takes two entries. If a leader dies between them, the next one writes the second.
//! *Guarantees*: a change is rejected if the membership that it was based on has changed. IDs of
//! removed members are never reused. A leader that removes itself transfers leadership before it
//! stops.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kelson_proto::v1::Standing;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError as ApiError};
use openraft::{ChangeMembers, Precondition, Raft, ServerState};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::error::ChangeError;
use super::member::{Member, RETRY_DELAY};
use super::replica::Replica;
use super::roster::Roster;
use super::types::{Peer, TypeConfig};
use kelson_kernel_runtime::watchdog::WatchdogHandle;

/// How far behind the leader a member may be to count as caught up, in entries.
pub const MAX_CAUGHT_UP_LAG: u64 = 1_000;
/// Delay between attempts to finish an interrupted change.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// A member's Raft role.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Counts towards the quorum.
    Voter,
    /// Replicates the log but does not count towards the quorum.
    Learner,
}

/// A member as this one sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    /// Its number.
    pub id: u64,
    /// Where its API listens, as `host:port`.
    pub address: String,
    /// Its role.
    pub role: Role,
    /// Its match index. The leader knows it for all members, and a follower only for itself.
    pub matched: Option<u64>,
    /// Whether it leads.
    pub is_leader: bool,
    /// Whether it answered this member's last request. `None` if it was never contacted. Only the
    /// leader contacts all members.
    pub is_reachable: Option<bool>,
    /// Its recent clock offset from this member in milliseconds. Negative means behind.
    pub clock_ahead: Option<i64>,
}

type Changes = ChangeMembers<u64, Peer>;

/// Why an attempt failed.
enum AttemptError {
    /// The membership changed concurrently, or the leader is not ready.
    Retryable(ChangeError),
    Final(ChangeError),
}

impl Member {
    /// Adds a learner. Idempotent.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_learner(
        &self,
        id: u64,
        address: impl Into<String>,
    ) -> Result<(), ChangeError> {
        let address = address.into();
        self.change(|roster| {
            if roster.has_departed(id) {
                return Err(ChangeError::IdReused { member: id });
            }
            match roster.membership().get_node(&id) {
                Some(peer) if peer.address == address => Ok(None),
                Some(peer) => Err(ChangeError::Exists {
                    member: id,
                    address: peer.address.clone(),
                }),
                None => {
                    let peer = Peer {
                        address: address.clone(),
                    };
                    Ok(Some(Changes::AddNodes(BTreeMap::from([(id, peer)]))))
                }
            }
        })
        .await
    }

    /// Updates a member's address in the log. Idempotent.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn relocate(&self, id: u64, address: &str) -> Result<(), ChangeError> {
        self.change(|roster| match roster.membership().get_node(&id) {
            None => Err(ChangeError::Unknown { member: id }),
            Some(peer) if peer.address == address => Ok(None),
            Some(_) => {
                let address = address.to_owned();
                Ok(Some(Changes::SetNodes(BTreeMap::from([(
                    id,
                    Peer { address },
                )]))))
            }
        })
        .await
    }

    /// Promotes a learner once it has caught up. Idempotent.
    ///
    /// # Errors
    /// See [`ChangeError`]; `Behind` if it does not catch up in time.
    pub async fn promote(&self, id: u64) -> Result<(), ChangeError> {
        self.wait_caught_up(id).await?;
        self.change(|roster| {
            if !roster.has(id) {
                return Err(ChangeError::Unknown { member: id });
            }
            let is_voter = roster.standing(id) == Standing::Voter;
            Ok((!is_voter).then(|| Changes::AddVoterIds(BTreeSet::from([id]))))
        })
        .await
    }

    /// Removes a member permanently. A leader that removes itself steps down once that is
    /// committed. Idempotent.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn remove(&self, id: u64) -> Result<(), ChangeError> {
        self.change(|roster| {
            if roster.has_departed(id) {
                return Ok(None);
            }
            if !roster.has(id) {
                return Err(ChangeError::Unknown { member: id });
            }
            if roster.is_sole_voter(id) {
                return Err(ChangeError::LastVoter { member: id });
            }
            let ids = BTreeSet::from([id]);
            let is_voter = roster.standing(id) == Standing::Voter;
            Ok(Some(if is_voter {
                Changes::RemoveVoters(ids)
            } else {
                Changes::RemoveNodes(ids)
            }))
        })
        .await
    }

    /// Transfers leadership to a voter and waits for its election.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn transfer(&self, id: u64) -> Result<(), ChangeError> {
        let _guard = self.inner.changing.lock().await;
        let raft = &self.inner.raft;
        let mut metrics = raft.metrics();
        let deadline = Instant::now() + self.inner.config.request_timeout;
        let known = metrics.borrow_watched().clone();
        if known.current_leader == Some(id) {
            return Ok(());
        }
        if known.state != ServerState::Leader {
            return Err(self.not_leader(known.current_leader));
        }
        match self.inner.roster.borrow().standing(id) {
            Standing::Voter => {}
            Standing::Learner => return Err(ChangeError::NoVoter { member: id }),
            Standing::Unknown => return Err(ChangeError::Unknown { member: id }),
        }
        // A transfer cannot be cancelled, so one to a lagging member would leave the cluster
        // leaderless.
        let has_caught_up = |now: &openraft::RaftMetrics<TypeConfig>| {
            let matched = now.replication.as_ref().and_then(|it| *it.get(&id)?);
            matched.map(|it| it.index) >= known.last_log_index
        };
        while !has_caught_up(&metrics.borrow_watched()) {
            let changed = timeout_at(deadline, metrics.changed()).await;
            let now = metrics.borrow_watched().clone();
            if now.state != ServerState::Leader || now.current_term != known.current_term {
                return Err(self.not_leader(now.current_leader));
            }
            let lagging = |_| ChangeError::OutcomeUnknown {
                reason: format!(
                    "member {id} has not caught up with the log; the leader is unchanged"
                ),
            };
            changed
                .map_err(lagging)?
                .map_err(|error| self.has_stopped(&error))?;
        }
        let deadline = Instant::now() + self.inner.config.request_timeout;
        raft.trigger()
            .transfer_leader(id)
            .await
            .map_err(|error| self.has_stopped(&error))?;
        let term = known.current_term;
        loop {
            let now = metrics.borrow_watched().clone();
            if let Err(error) = &now.running_state {
                return Err(self.has_stopped(error));
            }
            match now.current_leader {
                Some(leader) if now.current_term > term && leader == id => return Ok(()),
                Some(leader) if now.current_term > term => {
                    return Err(ChangeError::OutcomeUnknown {
                        reason: format!("member {leader} was elected instead"),
                    });
                }
                _ => {}
            }
            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(self.has_stopped(&error)),
                Err(_) => {
                    return Err(ChangeError::OutcomeUnknown {
                        reason: "no leader was elected in time".to_owned(),
                    });
                }
            }
        }
    }

    /// Lists the applied membership.
    #[must_use]
    pub fn members(&self) -> Vec<MemberView> {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let own = self.inner.config.member;
        let wall = self.inner.config.wall.now();
        let roster = self.inner.roster.borrow().clone();
        let view = |(id, peer): (&u64, &Peer)| {
            let matched = match &metrics.replication {
                _ if *id == own => metrics.last_log_index,
                Some(replication) => replication
                    .get(id)
                    .copied()
                    .flatten()
                    .map(|matched| matched.index),
                None => None,
            };
            MemberView {
                id: *id,
                address: peer.address.clone(),
                role: match roster.standing(*id) {
                    Standing::Voter => Role::Voter,
                    Standing::Learner | Standing::Unknown => Role::Learner,
                },
                matched,
                is_leader: metrics.current_leader == Some(*id),
                is_reachable: if *id == own {
                    Some(true)
                } else {
                    self.inner.peers.is_reachable(*id)
                },
                clock_ahead: if *id == own {
                    Some(0)
                } else {
                    let clock = self.inner.peers.clock(*id);
                    clock.map(|clock| clock.ahead_of(wall))
                },
            }
        };
        roster.stored().nodes().map(view).collect()
    }

    fn not_leader(&self, leader: Option<u64>) -> ChangeError {
        let roster = self.inner.roster.borrow();
        let peer = leader.and_then(|leader| roster.membership().get_node(&leader));
        ChangeError::NotLeader {
            leader,
            address: peer.map(|peer| peer.address.clone()),
        }
    }

    fn has_stopped(&self, symptom: &dyn std::fmt::Display) -> ChangeError {
        ChangeError::Stopped {
            reason: self.inner.reason(symptom.to_string()),
        }
    }

    /// Waits until a learner has nearly all that the leader has.
    ///
    /// # Errors
    /// See [`ChangeError`]; `Behind` when it has not in time.
    pub async fn wait_caught_up(&self, id: u64) -> Result<(), ChangeError> {
        let mut metrics = self.inner.raft.metrics();
        let deadline = Instant::now() + self.inner.config.request_timeout;
        loop {
            let now = metrics.borrow_watched().clone();
            if let Err(error) = &now.running_state {
                return Err(self.has_stopped(error));
            }
            let Some(replication) = &now.replication else {
                return Err(self.not_leader(now.current_leader));
            };
            // The metrics may be a little behind what was just changed.
            if !self.inner.roster.borrow().has(id) {
                return Err(ChangeError::Unknown { member: id });
            }
            let last = now.last_log_index.unwrap_or_default();
            let matched = replication
                .get(&id)
                .copied()
                .flatten()
                .map(|matched| matched.index);
            let is_own = id == self.inner.config.member;
            if is_own
                || matched.is_some_and(|matched| last - matched.min(last) <= MAX_CAUGHT_UP_LAG)
            {
                return Ok(());
            }
            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return Err(self.has_stopped(&error)),
                Err(_) => {
                    return Err(ChangeError::Behind {
                        member: id,
                        matched,
                        last,
                    });
                }
            }
        }
    }

    /// Commits the change that `decide` derives from the current membership, if any. Retries if the
    /// membership changes concurrently.
    async fn change(
        &self,
        decide: impl Fn(&Roster) -> Result<Option<Changes>, ChangeError>,
    ) -> Result<(), ChangeError> {
        let deadline = Instant::now() + self.inner.config.request_timeout;
        let Ok(_guard) = timeout_at(deadline, self.inner.changing.lock()).await else {
            return Err(ChangeError::InProgress);
        };
        loop {
            let roster = self.inner.roster.borrow().clone();
            let refusal = match decide(&roster) {
                Ok(None) => match self.is_still_leader().await {
                    Ok(()) => return Ok(()),
                    Err(error) => AttemptError::Final(error),
                },
                // The local membership may be stale, so only a confirmed leader may reject the
                // change.
                Err(error) => match self.is_still_leader().await {
                    Ok(()) => AttemptError::Final(error),
                    Err(other) => AttemptError::Final(other),
                },
                Ok(Some(changes)) => match self.attempt(&roster, changes, deadline).await {
                    Ok(()) => return Ok(()),
                    Err(refusal) => refusal,
                },
            };
            match refusal {
                AttemptError::Final(error) => return Err(error),
                AttemptError::Retryable(error) if Instant::now() + RETRY_DELAY >= deadline => {
                    return Err(error);
                }
                AttemptError::Retryable(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn is_still_leader(&self) -> Result<(), ChangeError> {
        use super::error::ReadError;
        self.inner
            .reads
            .index_as_leader()
            .await
            .map(drop)
            .map_err(|error| match error {
                ReadError::NotLeader { leader } => self.not_leader(leader),
                ReadError::NoQuorumInTime => ChangeError::OutcomeUnknown {
                    reason: error.to_string(),
                },
                ReadError::Stopped { reason } => ChangeError::Stopped { reason },
            })
    }

    async fn attempt(
        &self,
        roster: &Roster,
        changes: Changes,
        deadline: Instant,
    ) -> Result<(), AttemptError> {
        let precondition = Precondition::LastMembershipLogId {
            last_membership_log_id: *roster.stored().log_id(),
        };
        let written = self
            .inner
            .raft
            .change_membership_if(changes, false, [precondition]);
        let error = match timeout_at(deadline, written).await {
            // The roster is already updated when this reply arrives.
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(ApiError::Fatal(error))) => {
                return Err(AttemptError::Final(self.has_stopped(&error)));
            }
            Ok(Err(ApiError::APIError(error))) => error,
            Err(_) => {
                return Err(AttemptError::Final(ChangeError::OutcomeUnknown {
                    reason: "the request timed out".to_owned(),
                }));
            }
        };
        Err(match error {
            ClientWriteError::ForwardToLeader(forward) if self.may_lead_soon(&forward) => {
                AttemptError::Retryable(self.not_leader(forward.leader_id))
            }
            ClientWriteError::ForwardToLeader(forward) => {
                AttemptError::Final(self.not_leader(forward.leader_id))
            }
            ClientWriteError::LogEntryDiscarded(_) => {
                AttemptError::Final(ChangeError::OutcomeUnknown {
                    reason: "leadership was lost".to_owned(),
                })
            }
            ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_)
                | ChangeMembershipError::UncommittedLeaderLog(_),
            ) => AttemptError::Retryable(ChangeError::InProgress),
            ClientWriteError::ChangeMembershipError(error) => {
                AttemptError::Final(ChangeError::OutcomeUnknown {
                    reason: error.to_string(),
                })
            }
        })
    }
}

/// While this member is the leader, finishes joint configurations that a previous leader left
/// behind.
pub(crate) async fn finish_joint_changes(
    raft: Raft<TypeConfig, Replica>,
    changing: std::sync::Arc<Mutex<()>>,
    mut roster: watch::Receiver<Roster>,
    request_timeout: Duration,
    watchdog: WatchdogHandle,
    mut stopping: watch::Receiver<bool>,
) {
    let work = async {
        let mut server = raft.server_metrics();
        loop {
            let is_joint = roster
                .borrow_and_update()
                .membership()
                .get_joint_config()
                .len()
                > 1;
            let leads = server.borrow_watched().state == ServerState::Leader;
            if is_joint && leads {
                watchdog.working("completes a change of the members", request_timeout * 3);
                // A change in progress on this member finishes its own joint configuration.
                let _guard = changing.lock().await;
                let (is_joint, at) = {
                    let roster = roster.borrow();
                    let sets = roster.membership().get_joint_config().len();
                    (sets > 1, *roster.stored().log_id())
                };
                if is_joint {
                    let precondition = Precondition::LastMembershipLogId {
                        last_membership_log_id: at,
                    };
                    let nothing_more = Changes::AddVoterIds(BTreeSet::new());
                    let ended = raft.change_membership_if(nothing_more, false, [precondition]);
                    match timeout(request_timeout, ended).await {
                        Ok(Ok(_)) => tracing::info!("completed an interrupted membership change"),
                        Ok(Err(ApiError::Fatal(_))) => return,
                        Ok(Err(error)) => {
                            tracing::debug!(%error, "cannot complete the membership change yet")
                        }
                        Err(_) => tracing::debug!("a membership change is still in progress"),
                    }
                }
                drop(_guard);
                sleep(RETRY_BACKOFF).await;
                continue;
            }
            watchdog.waiting("for a change that was left half done", None);
            tokio::select! {
                changed = roster.changed() => if changed.is_err() { return },
                changed = server.changed() => if changed.is_err() { return },
            }
        }
    };
    tokio::select! {
        () = work => {}
        _ = stopping.wait_for(|stop| *stop) => {}
    }
}
