//! Runs incoming handshakes concurrently, with limits on their duration and number.

use std::collections::{HashSet, VecDeque};
use std::future::Future;

use tokio::runtime::Handle;
use tokio::task::{self, AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};

use crate::listener::ListenerLimits;

/// The handshakes in progress.
///
/// *Guarantees*: a slow one is aborted after [`ListenerLimits::handshake`], or after
/// [`ListenerLimits::evict_after`] if the set is full.
#[derive(Debug)]
pub(crate) struct HandshakeSet<T> {
    limits: ListenerLimits,
    /// Where they run; by default, on the caller's runtime.
    pub(crate) runtime: Option<Handle>,
    work: JoinSet<Option<T>>,
    /// Running handshakes, oldest first. It may include finished ones.
    ages: VecDeque<(Instant, AbortHandle)>,
    /// Aborted handshakes that have not exited yet. They do not count towards the limit.
    evicted: HashSet<task::Id>,
}

impl<T: Send + 'static> HandshakeSet<T> {
    pub(crate) fn new(limits: ListenerLimits) -> Self {
        Self {
            limits,
            runtime: None,
            work: JoinSet::new(),
            ages: VecDeque::new(),
            evicted: HashSet::new(),
        }
    }

    /// Whether the limit is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.work.len() - self.evicted.len() >= self.limits.handshakes
    }

    /// Starts a handshake, which yields `None` on timeout.
    pub(crate) fn spawn(&mut self, work: impl Future<Output = Option<T>> + Send + 'static) {
        let limit = self.limits.handshake;
        let work = async move {
            let outcome = timeout(limit, work).await;
            outcome.unwrap_or_else(|_| {
                tracing::debug!("a TLS handshake timed out");
                None
            })
        };
        let runtime = self.runtime.get_or_insert_with(Handle::current);
        let work = self.work.spawn_on(work, runtime);
        self.ages.push_back((Instant::now(), work));
        while self.ages.front().is_some_and(|(_, one)| one.is_finished()) {
            self.ages.pop_front();
        }
        // Prune finished handshakes that are queued behind a running one.
        if self.ages.len() > self.limits.handshakes.saturating_mul(2) {
            self.ages.retain(|(_, one)| !one.is_finished());
        }
    }

    /// Returns the next result, or `None` if a handshake failed or was evicted. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Option<T> {
        let is_full = self.is_full();
        let oldest = self.ages.front();
        let evict_at = oldest.map(|(started, _)| *started + self.limits.evict_after);
        tokio::select! {
            // Prefer collecting a finished handshake to evicting one.
            biased;
            Some(finished) = self.work.join_next_with_id(), if !self.work.is_empty() => {
                let (id, outcome) = match finished {
                    Ok((id, outcome)) => (id, outcome),
                    Err(error) => (error.id(), None),
                };
                self.evicted.remove(&id);
                outcome
            }
            () = sleep_until(evict_at.unwrap_or_else(Instant::now)), if is_full => {
                if let Some((_, oldest)) = self.ages.pop_front().filter(|(_, one)| !one.is_finished()) {
                    self.evicted.insert(oldest.id());
                    oldest.abort();
                }
                None
            }
            else => std::future::pending().await,
        }
    }
}
