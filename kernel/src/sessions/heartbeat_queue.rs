//! Queues heartbeats and session changes until they are reported to the leader.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kelson_model::id::AgentId;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::sessions::registry::{Session, SessionId};

/// A change to an agent's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionChange {
    /// The session was opened.
    Opened(SessionId),
    /// The session was closed. Holds the time of its last heartbeat.
    Closed(SessionId, Instant),
}

/// The latest unanswered heartbeat of each session. They are in arrival order, so that those of one
/// connection are answered together.
pub(crate) type Heartbeats = Vec<(Arc<Session>, u64)>;

/// The content of the next report. It keeps only the latest heartbeat and change per agent, which
/// bounds its size.
#[derive(Debug, Default)]
pub(crate) struct HeartbeatQueue {
    inner: Mutex<Inner>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    changes: BTreeMap<AgentId, SessionChange>,
    beats: Heartbeats,
    /// Each agent's position in `beats`.
    positions: HashMap<AgentId, usize>,
}

impl Inner {
    /// Returns the agent's queued heartbeat, inserting this one if there is none.
    fn get_or_insert(&mut self, beat: (Arc<Session>, u64)) -> Option<&mut (Arc<Session>, u64)> {
        let position = *self
            .positions
            .entry(beat.0.agent)
            .or_insert(self.beats.len());
        if position == self.beats.len() {
            self.beats.push(beat);
        }
        self.beats.get_mut(position)
    }
}

impl HeartbeatQueue {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// Queues a session change.
    pub(crate) fn push_change(&self, agent: AgentId, change: SessionChange) {
        self.lock().changes.insert(agent, change);
        self.wake.notify_one();
    }

    /// Queues a heartbeat.
    pub(crate) fn push_heartbeat(&self, session: &Arc<Session>, number: u64) {
        let beat = (Arc::clone(session), number);
        if let Some(known) = self.lock().get_or_insert(beat.clone()) {
            *known = beat;
        }
        self.wake.notify_one();
    }

    /// Waits until the queue is not empty.
    pub(crate) async fn wait(&self) {
        loop {
            {
                let inner = self.lock();
                if !inner.changes.is_empty() || !inner.beats.is_empty() {
                    return;
                }
            }
            self.wake.notified().await;
        }
    }

    /// Drains the queue.
    pub(crate) fn take(&self) -> (Vec<(AgentId, SessionChange)>, Heartbeats) {
        let Inner { changes, beats, .. } = std::mem::take(&mut *self.lock());
        (changes.into_iter().collect(), beats)
    }

    /// Requeues unanswered heartbeats without replacing newer ones.
    pub(crate) fn requeue(&self, beats: Heartbeats) {
        let mut inner = self.lock();
        for (session, number) in beats {
            if session.close_reason().is_none() {
                inner.get_or_insert((session, number));
            }
        }
        drop(inner);
        self.wake.notify_one();
    }
}
