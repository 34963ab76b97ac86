//! The registry of agent sessions, which keeps each agent's newest session.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::cluster::UpgradeNode;
use kelson_model::id::{AgentId, Index};
use kelson_model::session::SessionEnd;
use kelson_proto::v1::agent_message::Message as Up;
use kelson_proto::v1::kernel_message::Message as Down;
use kelson_proto::{Streams, v1};
use kelson_state::record::Agent;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tonic::Status;

use crate::sessions::attach_limit::AttachLimiter;
use crate::sessions::heartbeat_queue::{HeartbeatQueue, SessionChange};
use crate::sessions::inbox::Inbox;
use crate::sessions::log_streams::LogStreams;
use crate::sessions::pending_assignments::PendingAssignments;
use crate::sessions::task_message_rate_limit::MessageRateLimiter;
use crate::sessions::templates::{TemplateCache, TemplateEncoder};
use crate::sessions::writer::kernel_message;
use crate::storage::blob_store::BlobStore;

/// The sender of messages to an agent.
pub(crate) type Outbox = mpsc::Sender<Result<v1::KernelMessage, Status>>;

/// Why a session was closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CloseReason {
    /// The code that the agent acts on.
    pub(crate) end: SessionEnd,
    /// A human-readable explanation.
    pub(crate) message: String,
}

impl CloseReason {
    /// Creates a reason.
    pub(crate) fn new(end: SessionEnd, message: impl Into<String>) -> Self {
        Self {
            end,
            message: message.into(),
        }
    }

    /// The agent has timed out or disconnected.
    pub(crate) fn silent(message: impl Into<String>) -> Self {
        Self::new(SessionEnd::Silent, message)
    }

    /// The agent has reattached, from the same process or a newer one.
    pub(crate) fn superseded(incarnation: u64, newest: u64) -> Self {
        if incarnation == newest {
            Self::new(SessionEnd::Replaced, "the agent has reattached")
        } else {
            let message = "a newer process of this agent has attached";
            Self::new(SessionEnd::Superseded, message)
        }
    }

    /// The last message of the session. It lists the members whatever the reason, because the only
    /// usable one may have joined since the last heartbeat.
    pub(crate) fn goodbye(self, members: Vec<String>) -> Down {
        Down::Goodbye(v1::Goodbye {
            message: self.message,
            end: v1::SessionEnd::from(self.end).into(),
            members,
        })
    }
}

/// Orders an agent's sessions across all members. The greatest is the valid one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SessionId {
    /// The index of the entry from which the agent's sessions are valid.
    pub(crate) since: Index,
    /// A counter that the agent increments.
    pub(crate) number: u64,
}

/// Cluster information that accompanies lease renewals.
#[derive(Debug, Default)]
pub(crate) struct LeaseNotices {
    /// The index of the last CA change.
    pub(crate) authorities: Index,
    /// The nodes that are due for an upgrade.
    pub(crate) upgrading: Vec<UpgradeNode>,
    /// The member addresses.
    members: Vec<String>,
    /// Incremented when the addresses change.
    members_version: u64,
}

impl LeaseNotices {
    /// Updates the member addresses.
    pub(crate) fn set_members(&mut self, members: Vec<String>) {
        if self.members != members {
            self.members = members;
            self.members_version += 1;
        }
    }
}

/// One session.
#[derive(Debug)]
pub(crate) struct Session {
    /// The attached agent.
    pub(crate) agent: AgentId,
    /// Identifies the agent's process.
    pub(crate) incarnation: u64,
    /// The session's ID.
    pub(crate) id: SessionId,
    /// Assignments that have not been sent.
    pub(crate) pending: PendingAssignments,
    /// Received messages that have not been committed.
    pub(crate) inbox: Inbox,
    /// Its request streams; unset if the agent serves none.
    pub(crate) streams: OnceLock<Streams>,
    /// The cluster version at attach time, if it was too old to record the agent's full
    /// description.
    limiting_version: Option<u32>,
    control: Outbox,
    close_reason: watch::Sender<Option<CloseReason>>,
    /// The version of the member list that was last sent.
    members_version: AtomicU64,
    /// When the last heartbeat arrived, or the session began.
    last_heartbeat: Mutex<Instant>,
    /// When the agent was last asked to move to another member, or the session began.
    last_move_request: Mutex<Instant>,
}

impl Session {
    /// Creates a session with a full assignment list pending.
    pub(crate) fn new(
        agent: AgentId,
        incarnation: u64,
        id: SessionId,
        limiting_version: Option<u32>,
        control: Outbox,
    ) -> Self {
        let pending = PendingAssignments::default();
        pending.request_full_list();
        Self {
            agent,
            incarnation,
            id,
            pending,
            inbox: Inbox::new(),
            streams: OnceLock::new(),
            limiting_version,
            control,
            close_reason: watch::Sender::new(None),
            members_version: AtomicU64::new(0),
            last_heartbeat: Mutex::new(Instant::now()),
            last_move_request: Mutex::new(Instant::now()),
        }
    }

    /// Closes the session. The first reason wins.
    pub(crate) fn close(&self, close_reason: CloseReason) {
        self.close_reason.send_if_modified(|known| {
            let is_first = known.is_none();
            known.get_or_insert(close_reason);
            is_first
        });
    }

    /// The close reason, if the session is closed.
    pub(crate) fn close_reason(&self) -> Option<CloseReason> {
        self.close_reason.borrow().clone()
    }

    /// Watches the close reason without keeping the session alive.
    pub(crate) fn watch_close_reason(&self) -> watch::Receiver<Option<CloseReason>> {
        self.close_reason.subscribe()
    }

    /// Waits until the session is closed.
    pub(crate) async fn closed(&self) {
        // The sender lives as long as this session does.
        let _ = self
            .close_reason
            .subscribe()
            .wait_for(Option::is_some)
            .await;
    }

    /// Closes the session if the log has a newer one or has marked the agent unreachable.
    pub(crate) fn close_if_superseded(&self, agent: &Agent) {
        if agent.session <= self.id.since {
            return;
        }
        self.close(if agent.state == AgentState::Ready {
            CloseReason::superseded(self.incarnation, agent.incarnation)
        } else {
            let message = "the agent was marked unreachable: attach again";
            CloseReason::new(SessionEnd::Silent, message)
        });
    }

    /// Closes the session if a newer cluster version can record more of the agent's description.
    pub(crate) fn close_if_version_raised(&self, cluster_version: u32) {
        if self
            .limiting_version
            .is_some_and(|limiting_version| limiting_version < cluster_version)
        {
            let message = "the cluster's record of this agent has changed: attach again";
            self.close(CloseReason::new(SessionEnd::Unavailable, message));
        }
    }

    /// Records a request to move, unless the agent attached or was asked within the last lease.
    /// That way, agents that cannot move do not use up the moves.
    pub(crate) fn try_request_move(&self, lease: Duration) -> bool {
        let mut last_move_request = self.last_move_request.lock();
        let is_due = last_move_request.elapsed() >= lease;
        if is_due {
            *last_move_request = Instant::now();
        }
        is_due
    }

    /// Answers a heartbeat. If the outbox is full, the renewal waits for the next heartbeat.
    pub(crate) fn renew(
        &self,
        number: u64,
        notices: &LeaseNotices,
        elsewhere: Option<v1::Elsewhere>,
    ) {
        // The leader's reply does not cover a closed session, which it may have rejected or never
        // seen.
        if self.close_reason.borrow().is_some() {
            return;
        }
        let is_current = self.members_version.load(Ordering::Relaxed) == notices.members_version;
        let renewed = Down::Renewed(v1::Renewed {
            number,
            authorities: notices.authorities.0,
            replace: notices.upgrading.contains(&UpgradeNode::Agent(self.agent)),
            members: if is_current {
                Vec::new()
            } else {
                notices.members.clone()
            },
            elsewhere,
        });
        if self.control.try_send(Ok(kernel_message(renewed))).is_ok() {
            self.members_version
                .store(notices.members_version, Ordering::Relaxed);
        }
    }

    fn touch(&self) {
        *self.last_heartbeat.lock() = Instant::now();
    }

    fn last_heartbeat(&self) -> Instant {
        *self.last_heartbeat.lock()
    }
}

/// All sessions of this member.
#[derive(Default)]
pub(crate) struct Sessions {
    by_agent: Mutex<BTreeMap<AgentId, Arc<Session>>>,
    /// Throttles new sessions.
    pub(crate) attach_limiter: AttachLimiter,
    /// The open task log streams.
    pub(crate) log_streams: LogStreams,
    /// Heartbeats and changes that have not been reported to the leader.
    pub(crate) heartbeats: HeartbeatQueue,
    /// The rate limit of task messages.
    pub(crate) message_limiter: MessageRateLimiter,
    /// Encoded task templates.
    template_cache: TemplateCache,
    redirected: watch::Sender<()>,
}

impl Sessions {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<AgentId, Arc<Session>>> {
        self.by_agent.lock()
    }

    /// Registers a session. Of an agent's two sessions the older is closed, regardless of arrival
    /// order.
    pub(crate) fn register(&self, session: &Arc<Session>) {
        let mut by_agent = self.lock();
        let older = match by_agent.get(&session.agent) {
            Some(other) if other.id > session.id => Some(Arc::clone(session)),
            Some(_) | None => {
                let opened = SessionChange::Opened(session.id);
                self.heartbeats.push_change(session.agent, opened);
                by_agent.insert(session.agent, Arc::clone(session))
            }
        };
        drop(by_agent);
        if let Some(older) = older {
            older.close(CloseReason::superseded(
                older.incarnation,
                session.incarnation,
            ));
        }
    }

    /// Removes a closed session and fails its log streams.
    pub(crate) fn unregister(&self, session: &Session) {
        let mut by_agent = self.lock();
        let known = by_agent.get(&session.agent);
        if known.is_some_and(|known| std::ptr::eq(Arc::as_ptr(known), session)) {
            by_agent.remove(&session.agent);
            let closed = SessionChange::Closed(session.id, session.last_heartbeat());
            self.heartbeats.push_change(session.agent, closed);
            drop(by_agent);
            self.log_streams.fail_agent(session.agent);
        }
    }

    /// The session of an agent.
    pub(crate) fn find(&self, agent: AgentId) -> Option<Arc<Session>> {
        self.lock().get(&agent).cloned()
    }

    /// All sessions.
    pub(crate) fn all(&self) -> Vec<Arc<Session>> {
        self.lock().values().cloned().collect()
    }

    /// Redirects all agents to the other members.
    pub(crate) fn redirect_all(&self, message: &str) {
        let close_reason = CloseReason::new(SessionEnd::Unavailable, message);
        for session in self.all() {
            session.close(close_reason.clone());
        }
        self.redirected.send_replace(());
    }

    /// Notifies when all agents are redirected.
    pub(crate) fn watch_redirects(&self) -> watch::Receiver<()> {
        self.redirected.subscribe()
    }

    /// How many there are.
    pub(crate) fn count(&self) -> usize {
        self.lock().len()
    }

    /// Creates a template encoder for a session.
    pub(crate) fn templates(&self, blobs: &BlobStore) -> TemplateEncoder {
        TemplateEncoder::new(self.template_cache.clone(), blobs.clone())
    }

    /// Handles an agent's message and waits until more may be read. `None` is an unknown message
    /// from a newer agent. Heartbeats and logs bypass the inbox.
    pub(crate) async fn handle(&self, session: &Arc<Session>, up: Option<Up>) {
        if session.close_reason.borrow().is_some() {
            return;
        }
        session.inbox.touch();
        match up {
            None => {}
            Some(Up::Heartbeat(beat)) => self.on_heartbeat(session, beat.number),
            Some(Up::Log(chunk)) => self.log_streams.deliver(session.agent, chunk),
            Some(Up::Stream(frame)) => {
                // Only the kernel opens streams.
                let is_open = matches!(frame.frame, Some(v1::stream_frame::Frame::Open(_)));
                if let Some(streams) = session.streams.get().filter(|_| !is_open) {
                    streams.receive(frame);
                }
            }
            Some(other) => {
                session.inbox.put(other);
                tokio::select! {
                    biased;
                    () = session.inbox.wait_for_capacity() => {}
                    () = session.closed() => {}
                }
            }
        }
    }

    /// Queues a heartbeat for the leader.
    fn on_heartbeat(&self, session: &Arc<Session>, number: u64) {
        session.touch();
        self.heartbeats.push_heartbeat(session, number);
    }

    /// Sends a message to an agent. Returns false if it has no session or its outbox is full.
    pub(crate) fn try_send(&self, agent: AgentId, down: Down) -> bool {
        let session = self.find(agent);
        session.is_some_and(|session| session.control.try_send(Ok(kernel_message(down))).is_ok())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn session(incarnation: u64, since: u64, number: u64) -> Arc<Session> {
        let (control, _) = mpsc::channel(1);
        let since = Index(since);
        let id = SessionId { since, number };
        let session = Session::new(AgentId(1), incarnation, id, None, control);
        Arc::new(session)
    }

    #[tokio::test]
    async fn the_newest_session_wins_and_the_other_is_closed() {
        let sessions = Sessions::default();
        let (first, second) = (session(1, 10, 7), session(1, 10, 8));
        sessions.register(&second);
        sessions.register(&first);
        first.closed().await;
        assert_eq!(first.close_reason().unwrap().end, SessionEnd::Replaced);
        assert_eq!(second.close_reason(), None);
        let newer = session(2, 20, 1);
        sessions.register(&newer);
        assert_eq!(second.close_reason().unwrap().end, SessionEnd::Superseded);
        sessions.unregister(&second);
        assert_eq!(sessions.find(AgentId(1)).unwrap().id, newer.id);
        sessions.unregister(&newer);
        assert!(sessions.find(AgentId(1)).is_none());
        let (changes, beats) = sessions.heartbeats.take();
        let closed = SessionChange::Closed(newer.id, newer.last_heartbeat());
        assert_eq!(changes, [(AgentId(1), closed)]);
        assert!(beats.is_empty());
    }

    #[tokio::test]
    async fn the_latest_heartbeat_of_each_agent_is_answered_in_arrival_order() {
        let sessions = Sessions::default();
        let id = session(1, 10, 7).id;
        let of = |agent| {
            Arc::new(Session::new(
                AgentId(agent),
                1,
                id,
                None,
                mpsc::channel(1).0,
            ))
        };
        for (agent, number) in [(7, 1), (3, 1), (5, 1), (3, 2)] {
            sessions.on_heartbeat(&of(agent), number);
        }
        let (_, unanswered) = sessions.heartbeats.take();
        sessions.on_heartbeat(&of(7), 2);
        sessions.heartbeats.requeue(unanswered);
        let beats = sessions.heartbeats.take().1.into_iter();
        let beats: Vec<_> = beats.map(|(of, number)| (of.agent.0, number)).collect();
        assert_eq!(beats, [(7, 2), (3, 2), (5, 1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn an_agent_is_asked_to_move_once_per_lease_after_the_first() {
        let (session, lease) = (session(1, 10, 7), Duration::from_secs(10));
        assert!(!session.try_request_move(lease));
        tokio::time::advance(lease).await;
        assert!(session.try_request_move(lease));
        assert!(!session.try_request_move(lease));
    }

    #[tokio::test]
    async fn a_queued_heartbeat_is_not_answered_after_its_session_closes() {
        let (control, mut down) = mpsc::channel(4);
        let id = session(1, 10, 7).id;
        let session = Session::new(AgentId(1), 1, id, None, control);
        session.renew(1, &LeaseNotices::default(), None);
        down.try_recv().unwrap().unwrap();
        session.close(CloseReason::new(SessionEnd::Silent, "it counts no more"));
        session.renew(2, &LeaseNotices::default(), None);
        down.try_recv().unwrap_err();
    }
}
