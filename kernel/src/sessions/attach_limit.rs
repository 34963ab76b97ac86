//! Limits concurrent attaches, so that a reconnect storm queues cheaply and does not delay
//! heartbeats.

use std::collections::BTreeSet;
use std::time::Duration;

use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep, sleep_until};

use crate::sessions::CloseReason;

/// Maximum concurrent attaches.
const MAX_CONCURRENT: usize = 128;
/// Up to this many concurrent attaches proceed without batching.
const BATCH_THRESHOLD: usize = 8;
/// The interval at which batched attaches proceed.
const BATCH_INTERVAL: Duration = Duration::from_millis(30);
/// A reconnect storm is over when no attach has been batched for this long.
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// Tracks running and queued attaches.
///
/// *Guarantees:* the queue is FIFO. An agent with an ID holds at most one position, so it cannot
/// starve others.
#[derive(Debug)]
pub(crate) struct AttachLimiter {
    permits: Semaphore,
    agents: Mutex<BTreeSet<AgentId>>,
    epoch: Instant,
    /// When the last reconnect storm ends, unless it continues.
    quiet_at: Mutex<Instant>,
}

/// An attach permit, released on drop.
#[derive(Debug)]
pub(crate) struct AttachPermit<'a> {
    limiter: &'a AttachLimiter,
    agent: AgentId,
    permit: Option<SemaphorePermit<'a>>,
}

impl Default for AttachLimiter {
    fn default() -> Self {
        Self {
            permits: Semaphore::new(MAX_CONCURRENT),
            agents: Mutex::default(),
            epoch: Instant::now(),
            quiet_at: Mutex::new(Instant::now()),
        }
    }
}

impl AttachLimiter {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<AgentId>> {
        self.agents.lock()
    }

    fn quiet_at(&self) -> MutexGuard<'_, Instant> {
        self.quiet_at.lock()
    }

    /// Waits for a permit. ID 0 stands for any agent without an ID.
    ///
    /// # Errors
    /// This agent already holds or awaits one.
    pub(crate) async fn acquire(&self, agent: AgentId) -> Result<AttachPermit<'_>, CloseReason> {
        if agent.0 > 0 && !self.lock().insert(agent) {
            let message = "this agent is already attaching to this member: try again";
            return Err(CloseReason::new(SessionEnd::Unavailable, message));
        }
        let mut admission = AttachPermit {
            limiter: self,
            agent,
            permit: None,
        };
        // The semaphore is never closed.
        admission.permit = self.permits.acquire().await.ok();
        Ok(admission)
    }

    /// Under load, waits for the next batch so that attaches share a read barrier. One barrier
    /// costs all members as much as several attaches.
    pub(crate) async fn wait_for_batch(&self) {
        if MAX_CONCURRENT - self.permits.available_permits() > BATCH_THRESHOLD {
            *self.quiet_at() = Instant::now() + QUIET_PERIOD;
            let past = self.epoch.elapsed().as_nanos() % BATCH_INTERVAL.as_nanos();
            let past = Duration::from_nanos(u64::try_from(past).unwrap_or_default());
            sleep(BATCH_INTERVAL.saturating_sub(past)).await;
        }
    }

    /// Waits for the end of a reconnect storm, for at most `limit`. Work that can wait calls this,
    /// because the leases of the agents in the queue are running out.
    pub(crate) async fn yield_to_attaches(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        loop {
            let until = deadline.min(*self.quiet_at());
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

impl Drop for AttachPermit<'_> {
    fn drop(&mut self) {
        self.limiter.lock().remove(&self.agent);
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn attaches_are_limited_in_total_and_per_agent() {
        let limiter = AttachLimiter::default();
        let ask = |agent: usize| limiter.acquire(AgentId(agent as u64)).now_or_never();
        let answers = (1..=2 * MAX_CONCURRENT).filter_map(ask);
        let mut permits: Vec<AttachPermit<'_>> = answers.map(Result::unwrap).collect();
        assert_eq!(permits.len(), MAX_CONCURRENT);
        assert_eq!(ask(1).unwrap().unwrap_err().end, SessionEnd::Unavailable);
        permits.pop();
        // A cancelled waiter leaves no state behind.
        ask(2 * MAX_CONCURRENT).unwrap().unwrap();
        permits.clear();
        let new = [0, 0].map(|agent| ask(agent).unwrap());
        assert!(new.iter().all(Result::is_ok));
    }

    #[tokio::test(start_paused = true)]
    async fn a_few_attaches_are_immediate_and_more_are_batched() {
        let (limiter, begun) = (AttachLimiter::default(), Instant::now());
        let one = async |agent: u64| {
            let _place = limiter.acquire(AgentId(agent)).await.unwrap();
            sleep(Duration::from_millis(agent)).await;
            limiter.wait_for_batch().await;
            begun.elapsed()
        };
        let many = futures_util::future::join_all((1..=20).map(one)).await;
        assert_eq!(many, [BATCH_INTERVAL; 20]);
        assert_eq!(one(1).await, BATCH_INTERVAL + Duration::from_millis(1));
    }

    #[tokio::test(start_paused = true)]
    async fn other_work_waits_for_a_reconnect_storm_but_not_forever() {
        let limiter = AttachLimiter::default();
        let delay = async |limit| {
            let begun = Instant::now();
            limiter.yield_to_attaches(limit).await;
            begun.elapsed()
        };
        let limit = QUIET_PERIOD * 4;
        assert_eq!(delay(limit).await, Duration::ZERO);
        let permits = (0..=BATCH_THRESHOLD).map(|_| limiter.acquire(AgentId(0)));
        let _permits = futures_util::future::join_all(permits).await;
        let storm = async {
            for _ in 0..100 {
                limiter.wait_for_batch().await;
            }
        };
        assert_eq!(tokio::join!(storm, delay(limit)).1, limit);
        assert_eq!(delay(limit).await, QUIET_PERIOD - BATCH_INTERVAL);
    }
}
