//! Divides a relay's limit of connections and UDP flows among its ports.
//!
//! Three quarters go to whichever port asks first. The rest is reserved in equal shares, so that a
//! saturated port does not lock out the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};

use crate::vip::frontends::Frontend;

/// How long a port is reported after it last dropped a client.
const REPORT_FOR: Duration = Duration::from_secs(60);

pub(crate) struct Budget {
    limit: usize,
    used: AtomicUsize,
    ports: AtomicUsize,
    saturated: Mutex<BTreeMap<Frontend, Instant>>,
}

/// One port's part in a budget.
pub(crate) struct Quota {
    budget: Arc<Budget>,
    port: Frontend,
    used: AtomicUsize,
}

/// Counts one connection or flow until it is dropped.
pub(super) struct Permit(Arc<Quota>);

impl Budget {
    pub(crate) fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self {
            limit,
            used: AtomicUsize::new(0),
            ports: AtomicUsize::new(0),
            saturated: Mutex::default(),
        })
    }

    pub(crate) fn quota(self: &Arc<Self>, port: Frontend) -> Arc<Quota> {
        self.ports.fetch_add(1, Relaxed);
        Arc::new(Quota {
            budget: Arc::clone(self),
            port,
            used: AtomicUsize::new(0),
        })
    }

    /// Names a port that has recently dropped a client.
    pub(crate) fn problem(&self, remedy: &str) -> Option<String> {
        let mut saturated = self.saturated();
        saturated.retain(|_, at| at.elapsed() < REPORT_FOR);
        let port = saturated.keys().next()?;
        Some(format!(
            "{port} is at the relay's connection limit and drops clients; {remedy}"
        ))
    }

    fn saturated(&self) -> MutexGuard<'_, BTreeMap<Frontend, Instant>> {
        self.saturated.lock()
    }
}

impl Quota {
    pub(super) fn acquire(self: &Arc<Self>) -> Option<Permit> {
        let Budget {
            limit, used, ports, ..
        } = &*self.budget;
        let (own, total) = (self.used.fetch_add(1, Relaxed), used.fetch_add(1, Relaxed));
        let (permit, reserve) = (Permit(Arc::clone(self)), limit / 4);
        let is_within_share = own < reserve.div_ceil(ports.load(Relaxed));
        (total < limit - reserve || is_within_share && total < *limit).then_some(permit)
    }

    pub(super) fn report_saturation(&self) {
        self.budget.saturated().insert(self.port, Instant::now());
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        self.budget.ports.fetch_sub(1, Relaxed);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.0.used.fetch_sub(1, Relaxed);
        self.0.budget.used.fetch_sub(1, Relaxed);
    }
}
