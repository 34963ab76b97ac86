//! The handle of an ingress.

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use kelson_agent_catalog::Catalog;
use kelson_model::discovery::Change;
use kelson_model::route_access::NO_PASSWORDS_PROBLEM;
use kelson_trust::SniAcceptor;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::backend_stream::BackendStreams;
use crate::certificates::Certificates;
use crate::config::Config;
use crate::dialer::{BackendSockets, Dialer};
use crate::forward::Forwarder;
use crate::listener::{self, Mode};
use crate::passwords::Passwords;
use crate::shared::Shared;
use crate::tcp_listeners;
use crate::tcp_sockets::TcpListeners;
use crate::telemetry::Recorder;
use crate::updater::Updater;
use crate::workers::Workers;

const MAX_REPORTED_TASKS: usize = 16;

/// Serves the Routes of a catalog. Clones are the same ingress.
#[derive(Clone)]
pub struct Ingress {
    catalog: Catalog,
    dialer: Dialer,
    shared: Arc<Shared>,
}

impl Ingress {
    /// Connects to backends with these sockets.
    #[must_use]
    pub fn with_sockets(mut self, sockets: Arc<dyn BackendSockets>) -> Self {
        self.dialer = Dialer(Some(sockets));
        self
    }

    /// Loads the stored certificates and password files. Blocks on the disk.
    pub fn new(catalog: Catalog, config: Config) -> Self {
        let shared = Arc::new(Shared {
            table: ArcSwap::default(),
            recorder: Arc::new(Recorder::new(&config.telemetry)),
            forwarder: Forwarder {
                hold: config.limits.hold,
                streams: BackendStreams::default(),
                retries: AtomicU64::default(),
            },
            health: watch::Sender::new(Err("starting")),
            is_flushing: watch::Sender::default(),
            certificates: Certificates::load(config.state_dir.join("tls")),
            passwords: Passwords::load(config.state_dir.join("passwords")),
            tcp: TcpListeners::default(),
            tcp_connections: Semaphore::new(config.limits.connections.div_ceil(2) as usize),
            tls_failures: watch::Sender::default(),
            connections: Arc::new(Semaphore::new(config.limits.connections as usize)),
            tls_port: AtomicU16::default(),
            is_draining: AtomicBool::default(),
            requests: AtomicU64::default(),
            failures: AtomicU64::default(),
            config,
        });
        Self {
            catalog,
            shared,
            dialer: Dialer(None),
        }
    }

    /// Applies and stores keys and passwords; other changes are the catalog's. Blocks on the disk.
    pub fn apply(&self, change: &Change) {
        if let Change::Tls(update) = change {
            self.shared.certificates.apply(update);
        } else if let Change::Passwords(update) = change {
            self.shared.passwords.apply(update);
        }
    }

    /// Before it serves, takes over the non-blocking listener that `take` has for each TCP route.
    pub fn inherit_tcp_listeners(&self, mut take: impl FnMut(u16) -> Option<TcpListener>) {
        let routes = self.catalog.routes();
        let ports = routes.iter().flat_map(|it| &it.1.tcp).map(|it| it.listen);
        self.shared.tcp.lock().inherited = ports.filter_map(|it| Some((it, take(it)?))).collect();
    }

    /// Copies the listeners of TCP routes for a successor.
    ///
    /// # Errors
    /// The process has no free file descriptor.
    pub fn tcp_listeners(&self) -> io::Result<Vec<OwnedFd>> {
        let sockets = self.shared.tcp.lock();
        let open = sockets.bound.iter().filter_map(Weak::upgrade);
        open.map(|it| it.as_fd().try_clone_to_owned()).collect()
    }

    /// Sets the answer at [`crate::HEALTH_PATH`].
    pub fn set_health(&self, health: Result<&'static str, &'static str>) {
        if self.shared.health.send_replace(health) != health {
            tracing::info!(?health, "the health of the ingress has changed");
        }
    }

    /// Waits until new requests follow the current catalog. The ingress must be serving.
    pub async fn flush(&self) {
        self.shared.is_flushing.send_replace(true);
        let mut flushing = self.shared.is_flushing.subscribe();
        // The sender lives as long as `self`.
        drop(flushing.wait_for(|it| !it).await);
    }

    /// What the node's operator should fix. No message names a tenant's object.
    pub fn problems(&self) -> Vec<String> {
        let shared = &self.shared;
        let mut problems = Vec::from_iter(shared.certificates.storage_error());
        problems.extend(shared.passwords.storage_error());
        problems.extend_from_slice(&shared.tcp.lock().problems);
        if shared.table.load().uses_tls() {
            if shared.tls_port.load(Relaxed) == 0 {
                problems.push(
                    "Routes use TLS, but the ingress has no TLS listener; set --ingress-tls"
                        .to_owned(),
                );
            } else if shared.certificates.are_withheld() {
                problems.push("the ingress receives no TLS keys; select this agent in an AgentPool with `spec.ingress`".to_owned());
            }
        }
        if shared.table.load().uses_passwords && shared.certificates.are_withheld() {
            problems.push(NO_PASSWORDS_PROBLEM.to_owned());
        }
        let failing = String::from_iter(
            shared
                .tls_failures
                .borrow()
                .iter()
                .take(MAX_REPORTED_TASKS)
                .map(|it| format!(" {it}")),
        );
        if !failing.is_empty() {
            // The kernel reads this message for the status of Routes.
            problems.push(format!("backend TLS fails for{failing}"));
        }
        if shared.tcp_connections.available_permits() == 0 {
            problems.push("TCP routes have reached their limit of connections".to_owned());
        }
        if shared.connections.available_permits() == 0 {
            let limit = shared.config.limits.connections;
            problems.push(format!(
                "the ingress has reached its limit of {limit} connections"
            ));
        }
        problems
    }

    /// Totals since the start: requests, retries, its own 5xx responses, and lost log lines.
    pub fn counters(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("requests", self.shared.requests.load(Relaxed)),
            ("retries", self.shared.forwarder.retries.load(Relaxed)),
            ("failures", self.shared.failures.load(Relaxed)),
            ("access_log_dropped", self.shared.recorder.dropped_lines()),
        ]
    }

    /// The metrics of Routes, in Prometheus' text format.
    pub fn route_metrics(&self) -> String {
        self.shared.recorder.prometheus()
    }

    /// Writes the figures and access log lines that are still in memory.
    pub async fn save_telemetry(&self) {
        self.shared.recorder.save().await;
    }

    /// Serves until `shutdown`, then stops accepting and drains. Dropping the future closes all
    /// connections.
    ///
    /// # Errors
    /// A listener cannot be used, or a thread cannot be started.
    pub async fn serve(
        &self,
        http: Option<TcpListener>,
        https: Option<TcpListener>,
        shutdown: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let shared = &self.shared;
        let workers = Arc::new(Workers::start(shared.config.workers)?);
        let (mut updating, mut accepting) = (JoinSet::new(), JoinSet::new());
        updating.spawn(
            Updater::new(
                self.catalog.clone(),
                self.dialer.clone(),
                Arc::clone(shared),
            )
            .run(),
        );
        updating.spawn(Arc::clone(&shared.recorder).run());
        let (drain, draining) = watch::channel(false);
        if let Some(socket) = &https {
            shared.tls_port.store(socket.local_addr()?.port(), Relaxed);
        }
        if let Some(socket) = http.as_ref().or(https.as_ref()) {
            accepting.spawn(tcp_listeners::listen(
                socket.local_addr()?.ip(),
                Arc::clone(shared),
                Arc::clone(&workers),
                draining.clone(),
            ));
        }
        for (socket, tls) in [(http, None), (https, Some(self.acceptor()?))] {
            let Some(socket) = socket else { continue };
            socket.set_nonblocking(true)?;
            accepting.spawn(listener::accept(
                Arc::new(tokio::net::TcpListener::from_std(socket)?),
                Mode::Http(tls),
                Arc::clone(shared),
                Arc::clone(&workers),
                draining.clone(),
            ));
        }
        drop(draining);
        shutdown.await;
        accepting.shutdown().await;
        shared.is_draining.store(true, Relaxed);
        drain.send_replace(true);
        if timeout(shared.config.limits.drain, drain.closed())
            .await
            .is_err()
        {
            tracing::warn!("closing the ingress connections that outlasted the drain");
        }
        Ok(())
    }

    fn acceptor(&self) -> io::Result<SniAcceptor> {
        let shared = Arc::clone(&self.shared);
        let select = move |name: &str| {
            let table = shared.table.load();
            let routes = table.matches(name).flat_map(|it| &it.tls_routes);
            shared.certificates.select(name, routes)
        };
        SniAcceptor::new(select).map_err(io::Error::other)
    }
}
