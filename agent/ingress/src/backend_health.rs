//! One endpoint and its health, as this ingress sees it.
//!
//! Besides following the node's probes, the ingress ejects a backend after a failed connect or
//! several failed requests in a row. That one returns when a background connect succeeds, so that
//! no request pays for the test.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

use kelson_agent_catalog::{Ejection, ServiceMeter};
use kelson_model::id::{Digest, TaskId};
use kelson_model::object::ObjectKey;
use kelson_trust::BackendConnector;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::dialer::{Dialer, configure};
use crate::pool::Pool;

/// Allows for one lost SYN, which Linux repeats after a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
const MAX_FAILURES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(3);

/// The task, the address and the target of a [`Backend`].
pub(crate) type Location = (TaskId, SocketAddr, SocketAddr);

pub(crate) struct Backend {
    pub(crate) task: TaskId,
    pub(crate) workload: Arc<ObjectKey>,
    pub(crate) generation: u64,
    /// Its host port, which identifies it in the results of probes.
    pub(crate) address: SocketAddr,
    /// Where this node reaches it.
    pub(crate) target: SocketAddr,
    pub(crate) tls: Option<Result<BackendConnector, String>>,
    /// The value of its affinity cookie, equal on all nodes.
    pub(crate) cookie: String,
    pub(crate) pool: Arc<Pool>,
    pub(crate) meter: Arc<ServiceMeter>,
    dialer: Dialer,
    failures: AtomicU32,
    failed_handshakes: AtomicU32,
    is_ejected: AtomicBool,
    fails_probes: AtomicBool,
    is_dead: AtomicBool,
    has_connected: AtomicBool,
    next_probe: Mutex<Instant>,
}

impl Backend {
    pub(crate) fn new(
        (task, address, target): Location,
        workload: Arc<ObjectKey>,
        generation: u64,
        tls: Option<Result<BackendConnector, String>>,
        meter: Arc<ServiceMeter>,
        dialer: Dialer,
    ) -> Self {
        Self {
            task,
            workload,
            generation,
            address,
            target,
            tls,
            meter,
            dialer,
            cookie: short_hash(&format!("{task} {address}")),
            pool: Arc::default(),
            failures: AtomicU32::default(),
            failed_handshakes: AtomicU32::default(),
            is_ejected: AtomicBool::default(),
            fails_probes: AtomicBool::default(),
            is_dead: AtomicBool::default(),
            has_connected: AtomicBool::default(),
            next_probe: Mutex::new(Instant::now()),
        }
    }

    pub(crate) fn is_ejected(&self) -> bool {
        self.is_ejected.load(Relaxed) || self.fails_probes.load(Relaxed)
    }

    /// Whether it is a new task of an autoscaled service, which may not listen yet and is needed
    /// as soon as it does.
    fn is_starting(&self) -> bool {
        !self.has_connected.load(Relaxed) && self.meter.is_autoscaled()
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.is_dead.load(Relaxed)
    }

    /// Takes the result of the node's probes. A recovery also ends an ejection by the ingress.
    pub(crate) fn set_probed(&self, ejection: Option<Ejection>) {
        self.is_dead
            .store(ejection >= Some(Ejection::Unanswered), Relaxed);
        if self.fails_probes.swap(ejection.is_some(), Relaxed) && ejection.is_none() {
            self.is_ejected.store(false, Relaxed);
        }
    }

    pub(crate) async fn connect(&self) -> io::Result<TcpStream> {
        let stream = timeout(CONNECT_TIMEOUT, self.dialer.connect(self.target)).await;
        let stream = stream.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()));
        let stream = stream.inspect_err(|error| self.eject(error))?;
        if self.is_starting() {
            self.is_ejected.store(false, Relaxed);
        }
        self.has_connected.store(true, Relaxed);
        configure(&stream)?;
        Ok(stream)
    }

    pub(crate) fn record_success(&self) {
        if self.failures.load(Relaxed) != 0 {
            self.failures.store(0, Relaxed);
            self.failed_handshakes.store(0, Relaxed);
        }
    }

    pub(crate) fn record_failure(&self, error: &dyn std::fmt::Display) {
        if self.failures.fetch_add(1, Relaxed) >= MAX_FAILURES - 1 {
            self.eject(error);
        }
    }

    pub(crate) fn record_tls_failure(&self, error: &io::Error) {
        self.failed_handshakes.fetch_add(1, Relaxed);
        self.record_failure(error);
    }

    pub(crate) fn fails_tls(&self) -> bool {
        self.failed_handshakes.load(Relaxed) >= MAX_FAILURES
    }

    fn eject(&self, error: &dyn std::fmt::Display) {
        if !self.is_ejected.swap(true, Relaxed) {
            warn!(task = %self.task, address = %self.address, %error, "ejecting an ingress backend");
            *self.next_probe.lock() = Instant::now() + PROBE_INTERVAL;
        }
    }

    /// Whether the caller should probe it now. This limits the rate of probes.
    pub(crate) fn claim_probe(&self) -> bool {
        if !self.is_ejected.load(Relaxed) || self.fails_probes.load(Relaxed) {
            return false;
        }
        let mut next = self.next_probe.lock();
        let is_due = *next <= Instant::now() || self.is_starting();
        if is_due {
            *next = Instant::now() + PROBE_INTERVAL;
        }
        is_due
    }

    pub(crate) async fn probe(&self) {
        if self.connect().await.is_ok() && self.is_ejected.swap(false, Relaxed) {
            info!(task = %self.task, address = %self.address, "an ingress backend accepts connections again");
        }
    }
}

/// Derives a part of a session cookie.
pub(crate) fn short_hash(text: &str) -> String {
    Digest::of(text.as_bytes()).hex().chars().take(16).collect()
}
