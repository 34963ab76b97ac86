//! Finds the backend for each attempt of a request or connection. For an autoscaled service, it
//! also counts the request, and holds it until an endpoint has capacity.
//!
//! *Assumes*: the Route has admitted the request. *Guarantees*: its body is not read while it is
//! held. If the wait fails, it goes to any other backend of its rule.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kelson_agent_catalog::{Held, HoldLimits, InFlight, ServiceMeter, Ticket, Unreleased};
use kelson_model::id::TaskId;
use tokio::time::{Instant, sleep, timeout};

use crate::backend_health::Backend;
use crate::balancer::{Balancer, Pick, Upstream};
use crate::rejection::Rejection;

const MAX_ATTEMPTS: usize = 3;
/// How often a held request is measured again. An HTTP/2 body arrives without being read.
const SIZE_CHECK: Duration = Duration::from_millis(100);

/// Returns the buffered bytes of a request.
type Size<'a> = &'a mut (dyn FnMut() -> u64 + Send);

pub(crate) struct Dispatch<'a> {
    balancer: &'a Balancer,
    limits: &'a HoldLimits,
    tried: Vec<TaskId>,
    /// The attempts that count toward [`MAX_ATTEMPTS`].
    attempts: usize,
    /// The upstream of the last attempt, if that could not connect and requests can wait for it.
    refusing: Option<&'a Upstream>,
    first_refusal: Option<Instant>,
    held: Option<Box<(Held, Ticket)>>,
    in_flight: Option<InFlight>,
}

impl<'a> Dispatch<'a> {
    pub(crate) fn new(balancer: &'a Balancer, limits: &'a HoldLimits) -> Self {
        Self {
            balancer,
            limits,
            tried: Vec::new(),
            attempts: 0,
            refusing: None,
            first_refusal: None,
            held: None,
            in_flight: None,
        }
    }

    pub(crate) fn is_retry(&self) -> bool {
        !self.tried.is_empty()
    }

    pub(crate) fn has_attempts(&self) -> bool {
        self.attempts < MAX_ATTEMPTS
    }

    /// Returns the backend of the next attempt.
    pub(crate) async fn next(
        &mut self,
        preferred: Option<&Arc<Backend>>,
        size: Size<'_>,
    ) -> Result<Arc<Backend>, Rejection> {
        let preferred = preferred
            .filter(|it| !it.is_ejected())
            .cloned()
            .map(Pick::Backend);
        // The queue knows neither a session's task nor those that have failed this request.
        let is_paced = preferred.is_none() && self.attempts == 0;
        let picked = preferred.or_else(|| self.balancer.pick_or_hold(&self.tried));
        let refusing = self.refusing.take();
        let upstream = match picked.ok_or(Rejection::NoEndpoint)? {
            Pick::Idle(upstream) => upstream,
            Pick::Backend(backend) => {
                let holder = refusing
                    .filter(|it| {
                        backend.is_ejected()
                            || self.held.is_some() && Arc::ptr_eq(&it.meter, &backend.meter)
                    })
                    .or_else(|| self.balancer.pacer_of(&backend).filter(|_| is_paced));
                match holder {
                    Some(upstream) => upstream,
                    None => return Ok(self.assign(backend)),
                }
            }
        };
        // Boxed to keep the future of the common case small.
        let released = Box::pin(self.hold(upstream, size)).await;
        released.or_else(|rejection| {
            self.held = None;
            let other = self
                .balancer
                .pick(&self.tried)
                .filter(|it| !it.is_ejected());
            Ok(self.assign(other.ok_or(rejection)?))
        })
    }

    /// Records that the backend has accepted a connection, which ends the hold.
    pub(crate) fn connected(&mut self) {
        self.held = None;
    }

    /// Records a failed attempt.
    pub(crate) fn failed(&mut self, backend: &Backend) {
        self.tried.push(backend.task);
        self.attempts += 1;
    }

    /// Records an attempt that could not connect. For a while, that is free with an autoscaled
    /// service: its last task may have just stopped, or its first may not listen yet.
    pub(crate) fn refused(&mut self, backend: &Backend) {
        let since = *self.first_refusal.get_or_insert_with(Instant::now);
        self.refusing = self
            .balancer
            .holder_of(backend)
            .filter(|_| backend.is_ejected() && since.elapsed() < self.limits.refusal);
        self.tried.push(backend.task);
        self.attempts += usize::from(self.refusing.is_none());
    }

    /// Returns the guard that counts the request, if its service is autoscaled.
    pub(crate) fn finish(self) -> Option<InFlight> {
        self.in_flight
    }

    fn assign(&mut self, backend: Arc<Backend>) -> Arc<Backend> {
        self.count(&backend.meter, Some(backend.task));
        backend
    }

    fn count(&mut self, meter: &Arc<ServiceMeter>, task: Option<TaskId>) {
        match &mut self.in_flight {
            Some(counted) if Arc::ptr_eq(counted.meter(), meter) => counted.assign(task),
            other => {
                *other = meter.is_autoscaled().then(|| meter.begin(task));
                self.held = None;
            }
        }
    }

    async fn hold(
        &mut self,
        upstream: &Upstream,
        size: Size<'_>,
    ) -> Result<Arc<Backend>, Rejection> {
        self.count(&upstream.meter, None);
        let request = self.in_flight.as_mut().ok_or(Rejection::NoEndpoint)?;
        let held = self.held.take().or_else(|| {
            let held = upstream.meter.hold(*self.limits)?;
            let ticket = upstream.queue.join(&held);
            Some(Box::new((held, ticket)))
        });
        let (held, ticket) = &mut **self.held.insert(held.ok_or(Rejection::HoldOverflow)?);
        let changed = || upstream.changed.notified();
        let released = async {
            if let Some(pause) = self
                .first_refusal
                .and_then(|it| self.limits.retry_delay(it))
            {
                let _is_due = timeout(pause, changed()).await;
            }
            self.first_refusal
                .take_if(|_| upstream.backends().is_empty());
            ticket
                .release(request, changed, || upstream.candidates())
                .await
        };
        let overflowed = async {
            while held.grow_to(size()) {
                sleep(SIZE_CHECK).await;
            }
        };
        let released = tokio::select! {
            biased;
            released = released => released,
            () = overflowed => return Err(Rejection::HoldOverflow),
        };
        match released {
            Ok((task, backend)) => {
                // Each new task gets its own time to start listening.
                self.first_refusal.take_if(|_| !self.tried.contains(&task));
                Ok(backend)
            }
            Err(Unreleased::NotHolding) => Err(Rejection::NoEndpoint),
            Err(Unreleased::TimedOut) => {
                upstream.is_stalled.store(true, Relaxed);
                Err(Rejection::HoldTimeout)
            }
        }
    }
}
