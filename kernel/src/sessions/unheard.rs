//! What the leader has not heard yet of the sessions of this member.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kelson_model::id::AgentId;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::sessions::registry::{Session, SessionId};

/// What became of the session of an agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// It has begun.
    Came(SessionId),
    /// It is over; its last heartbeat came then.
    Went(SessionId, Instant),
}

/// Heartbeats that wait for an answer: the newest of each session, in the order in which they came,
/// so that those of one connection are answered together.
pub(crate) type Beats = Vec<(Arc<Session>, u64)>;

/// Collects what the leader is to hear.
///
/// *Guarantees:* bounded by the number of agents: of each, one heartbeat and one change are kept,
/// the newest.
#[derive(Debug, Default)]
pub(crate) struct Unheard {
    inner: Mutex<Inner>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    changes: BTreeMap<AgentId, Change>,
    beats: Beats,
    /// Where that of each agent is.
    places: HashMap<AgentId, usize>,
}

impl Inner {
    /// The heartbeat of an agent that waits; this one where there was none.
    fn beat_or(&mut self, beat: (Arc<Session>, u64)) -> Option<&mut (Arc<Session>, u64)> {
        let place = *self.places.entry(beat.0.agent).or_insert(self.beats.len());
        if place == self.beats.len() {
            self.beats.push(beat);
        }
        self.beats.get_mut(place)
    }
}

impl Unheard {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Something has become of a session.
    pub(crate) fn change(&self, agent: AgentId, change: Change) {
        self.lock().changes.insert(agent, change);
        self.wake.notify_one();
    }

    /// A heartbeat has come.
    pub(crate) fn beat(&self, session: &Arc<Session>, number: u64) {
        let beat = (Arc::clone(session), number);
        if let Some(known) = self.lock().beat_or(beat.clone()) {
            *known = beat;
        }
        self.wake.notify_one();
    }

    /// Waits until there is something.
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

    /// Takes all of it.
    pub(crate) fn take(&self) -> (Vec<(AgentId, Change)>, Beats) {
        let Inner { changes, beats, .. } = std::mem::take(&mut *self.lock());
        (changes.into_iter().collect(), beats)
    }

    /// These heartbeats have no answer yet; newer ones stay.
    pub(crate) fn put_back(&self, beats: Beats) {
        let mut inner = self.lock();
        for (session, number) in beats {
            if session.ending().is_none() {
                inner.beat_or((session, number));
            }
        }
        drop(inner);
        self.wake.notify_one();
    }
}
