//! Finds the backend for each attempt of a request or connection. For an autoscaled service, it
//! also counts the request, and holds it until there is an endpoint.
//!
//! *Assumes*: the Route has admitted the request. *Guarantees*: its body is not read while it is
//! held. If the wait fails, it goes to any other backend of its rule.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kelson_agent_catalog::{Held, HoldLimits, InFlight, ServiceMeter};
use kelson_model::id::TaskId;
use tokio::time::{Instant, timeout};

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
    held: Option<Box<Held>>,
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
        let picked = preferred.or_else(|| self.balancer.pick_or_hold(&self.tried));
        let backend = match (picked.ok_or(Rejection::NoEndpoint)?, self.refusing.take()) {
            (Pick::Backend(it), None) => it,
            (Pick::Backend(it), _) if !it.is_ejected() => it,
            (Pick::Backend(_), Some(upstream)) | (Pick::Idle(upstream), _) => {
                // Boxed to keep the future of the common case small.
                let released = Box::pin(self.hold(upstream, size)).await;
                released.or_else(|rejection| {
                    self.held = None;
                    self.balancer
                        .pick(&self.tried)
                        .filter(|it| !it.is_ejected())
                        .ok_or(rejection)
                })?
            }
        };
        self.count(&backend.meter, Some(backend.task));
        Ok(backend)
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
        let held = self
            .held
            .take()
            .or_else(|| upstream.meter.hold(*self.limits).map(Box::new));
        let held = self.held.insert(held.ok_or(Rejection::HoldOverflow)?);
        let mut pause = self
            .first_refusal
            .and_then(|it| self.limits.retry_delay(it));
        loop {
            let changed = upstream.changed.notified();
            if pause.is_none() {
                if let Some(backend) = upstream
                    .next(&|it| !it.is_ejected())
                    .or_else(|| upstream.next(&|_| true))
                {
                    return Ok(backend);
                }
                self.first_refusal = None;
            }
            if !upstream.holds() {
                return Err(Rejection::NoEndpoint);
            }
            if !held.grow_to(size()) {
                return Err(Rejection::HoldOverflow);
            }
            if held
                .wait(timeout(pause.take().unwrap_or(SIZE_CHECK), changed))
                .await
                .is_none()
            {
                upstream.is_stalled.store(true, Relaxed);
                return Err(Rejection::HoldTimeout);
            }
        }
    }
}
