//! Releases held requests in order, as the endpoints of one port have capacity for them.
//!
//! *Flow*: only the first request of the queue watches the endpoints. It takes the least busy one
//! once [`Pacer`] allows it, and then passes the turn on.
//!
//! *Guarantees*: a request that has an endpoint never fails here, even at its deadline.
//!
//! *Caveats*: only this node's requests count. A request that its endpoint refuses queues again at
//! the end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use kelson_model::id::TaskId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::sync::futures::Notified;
use tokio::time::{Instant, sleep, timeout_at};

use super::hold::{Held, HoldTotals};
use super::meter::InFlight;
use super::pacer::Pacer;

/// How soon a paced request notices what is not announced: the end of pacing, or of an ejection.
const RECHECK: Duration = Duration::from_millis(50);

/// The held requests that share a set of endpoints.
#[derive(Debug)]
pub struct HoldQueue {
    /// One permit, which is granted in order.
    turn: Semaphore,
    is_pacing: AtomicBool,
    burst: Mutex<Burst>,
}

/// It lasts until the queue is empty.
#[derive(Debug, Default)]
struct Burst {
    tickets: usize,
    released: usize,
    pacer: Pacer,
}

/// Why a held request has no endpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unreleased {
    /// Its service no longer holds requests.
    NotHolding,
    /// No endpoint became ready in time.
    TimedOut,
}

/// A request's membership of a queue. Keep it until an endpoint has accepted the connection.
#[derive(Debug)]
pub struct Ticket {
    queue: Arc<HoldQueue>,
    totals: Arc<HoldTotals>,
    deadline: Instant,
    patience: Duration,
}

impl Default for HoldQueue {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            is_pacing: AtomicBool::default(),
            burst: Mutex::default(),
        }
    }
}

impl HoldQueue {
    /// Returns whether a new request must join even if there is an endpoint, so as not to overtake.
    pub fn is_pacing(&self) -> bool {
        self.is_pacing.load(Relaxed)
    }

    /// Adds a held request.
    pub fn join(self: &Arc<Self>, held: &Held) -> Ticket {
        self.burst.lock().tickets += 1;
        Ticket {
            queue: Arc::clone(self),
            totals: Arc::clone(&held.totals),
            deadline: held.deadline,
            patience: held.limits.patience,
        }
    }
}

impl Ticket {
    /// Waits for an endpoint, and assigns the request to its task.
    ///
    /// `endpoints` returns the usable ones, or `None` if the wait is pointless. `changed` announces
    /// their changes.
    ///
    /// # Errors
    /// There is no endpoint.
    pub async fn release<'a, T>(
        &self,
        request: &mut InFlight,
        changed: impl Fn() -> Notified<'a>,
        endpoints: impl Fn() -> Option<Vec<(TaskId, T)>>,
    ) -> Result<(TaskId, T), Unreleased> {
        let meter = Arc::clone(request.meter());
        let mut claim = |is_due| {
            let all = endpoints().ok_or(Unreleased::NotHolding)?;
            Ok(self.claim(request, all, is_due))
        };
        let in_turn = async {
            let _turn = self.queue.turn.acquire().await;
            loop {
                let (changed, freed) = (changed(), meter.freed.notified());
                if let Some(endpoint) = claim(false)? {
                    return Ok(endpoint);
                }
                tokio::select! {
                    () = changed => {}
                    () = freed => {}
                    () = sleep(RECHECK) => {}
                }
            }
        };
        if let Ok(outcome) = timeout_at(self.deadline, in_turn).await {
            return outcome;
        }
        claim(true)?.ok_or_else(|| {
            self.totals.timeouts.fetch_add(1, Relaxed);
            Unreleased::TimedOut
        })
    }

    /// Takes the least busy endpoint, if that has capacity or the request is due.
    fn claim<T>(
        &self,
        request: &mut InFlight,
        mut endpoints: Vec<(TaskId, T)>,
        is_due: bool,
    ) -> Option<(TaskId, T)> {
        let (mut burst, ready) = (self.queue.burst.lock(), endpoints.len());
        let counts = request.meter().edit();
        let limit = burst.pacer.limit(
            Instant::now(),
            counts.pacing,
            self.patience,
            ready,
            counts.completed,
        );
        self.queue.is_pacing.store(limit.is_some(), Relaxed);
        // Equally busy endpoints take turns.
        endpoints.rotate_left(burst.released.checked_rem(ready)?);
        let (task, endpoint) = endpoints
            .into_iter()
            .min_by_key(|it| counts.in_flight_at(it.0))
            .filter(|it| is_due || limit.is_none_or(|limit| counts.in_flight_at(it.0) < limit))?;
        drop(counts);
        burst.released += 1;
        request.assign(Some(task));
        Some((task, endpoint))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut burst = self.queue.burst.lock();
        burst.tickets -= 1;
        if burst.tickets == 0 {
            *burst = Burst::default();
            self.queue.is_pacing.store(false, Relaxed);
        }
    }
}
