//! TCP routes: their listeners, and the relay of a connection.
//!
//! *Guarantees*: a port that cannot be bound is reported and retried, and affects no other. Open
//! connections last as long as a Route allows them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use kelson_model::route::{ProxyProtocol, TcpRule};
use kelson_telemetry::Outcome;
use socket2::SockRef;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::access::Guard;
use crate::balancer::Balancer;
use crate::client::Client;
use crate::dispatch::Dispatch;
use crate::ingress::Shared;
use crate::listener::{self, Mode};
use crate::proxy_protocol;
use crate::rejection::Rejection;
use crate::telemetry::{Meter, Observation};
use crate::workers::Workers;

const BIND_RETRY: Duration = Duration::from_secs(1);
const BACKLOG: u32 = 4096;
const BUFFER_BYTES: usize = 16 << 10;

pub(crate) struct TcpRoute {
    pub(crate) listen: u16,
    pub(crate) balancer: Balancer,
    pub(crate) meter: Arc<Meter>,
    pub(crate) guard: Option<Arc<Guard>>,
    pub(crate) proxy_protocol: Option<ProxyProtocol>,
}

#[derive(Default)]
pub(crate) struct TcpListeners {
    sockets: Mutex<Sockets>,
    pub(crate) table_changed: watch::Sender<()>,
}

#[derive(Default)]
pub(crate) struct Sockets {
    /// From the previous proxy.
    pub(crate) inherited: BTreeMap<u16, std::net::TcpListener>,
    pub(crate) bound: Vec<Weak<TcpListener>>,
    pub(crate) problems: Vec<String>,
}

impl TcpListeners {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Sockets> {
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Keeps a listener for each TCP route of the table, until it is dropped.
pub(crate) async fn listen(
    ip: IpAddr,
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    draining: watch::Receiver<bool>,
) {
    let (mut accepting, mut changes) = (BTreeMap::new(), shared.tcp.table_changed.subscribe());
    loop {
        update(&mut accepting, ip, &shared, &workers, &draining);
        let _is_due = timeout(BIND_RETRY, changes.changed()).await;
    }
}

fn update(
    accepting: &mut BTreeMap<u16, JoinSet<()>>,
    ip: IpAddr,
    shared: &Arc<Shared>,
    workers: &Arc<Workers>,
    draining: &watch::Receiver<bool>,
) {
    let (table, mut sockets) = (shared.table.load(), shared.tcp.lock());
    let mut inherited = std::mem::take(&mut sockets.inherited);
    accepting.retain(|port, _| table.tcp.contains_key(port));
    sockets.bound.retain(|it| it.strong_count() > 0);
    sockets.problems.clear();
    for &port in table.tcp.keys() {
        let task = accepting.entry(port).or_default();
        if !task.is_empty() {
            continue;
        }
        match inherited
            .remove(&port)
            .map_or_else(|| bind(SocketAddr::new(ip, port)), TcpListener::from_std)
            .map(Arc::new)
        {
            Ok(socket) => {
                sockets.bound.push(Arc::downgrade(&socket));
                task.spawn(listener::accept(
                    socket,
                    Mode::Tcp(port),
                    Arc::clone(shared),
                    Arc::clone(workers),
                    draining.clone(),
                ));
            }
            Err(error) => sockets
                .problems
                .push(format!("{} {error}", TcpRule::listen_problem(port))),
        }
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Copies bytes and half-closes in both directions.
pub(crate) async fn relay(mut front: TcpStream, port: u16, client: &Client) -> io::Result<()> {
    if client.lacks_proxy_header {
        return Err(io::Error::other("the PROXY protocol header is missing"));
    }
    let (shared, source) = (&client.shared, Some(client.peer.ip()));
    let route = shared.table.load().tcp.get(&port).cloned();
    let route = route.ok_or(io::ErrorKind::NotFound)?;
    let mut observation = Observation::default();
    observation.begin(client, None);
    observation.set_meter(&route.meter);
    let fail = |observation: &mut Observation, outcome| {
        observation.intend(&route.balancer);
        observation.set_outcome(outcome);
    };
    let admitted = route
        .guard
        .as_ref()
        .map(|it| it.check_source(source).and_then(|()| it.throttle(source)));
    let _slot = admitted
        .transpose()
        .inspect_err(|it| fail(&mut observation, it.outcome()))
        .map_err(|it| io::Error::other(format!("rejected: {it:?}")))?;
    let _permit = shared
        .tcp_connections
        .try_acquire()
        .inspect_err(|_| fail(&mut observation, Outcome::Unavailable))
        .map_err(io::Error::other)?;
    let mut dispatch = Dispatch::new(&route.balancer, &shared.config.limits.hold);
    let (backend, socket) = loop {
        let next = match dispatch.has_attempts() {
            true => dispatch.next(None, &mut || 0).await,
            false => Err(Rejection::BackendFailed),
        };
        let backend = next.map_err(|rejection| {
            shared.failures.fetch_add(1, Relaxed);
            fail(&mut observation, rejection.outcome());
            io::Error::other("no endpoint accepts the connection")
        })?;
        observation.attempt(&backend);
        match backend.connect().await {
            Ok(socket) => break (backend, socket),
            Err(_) => dispatch.refused(&backend),
        }
    };
    let mut back = shared.streams.track(backend.address, socket, false);
    let _in_flight = dispatch
        .finish()
        .unwrap_or_else(|| backend.meter.begin(Some(backend.task)));
    observation.establish(None);
    if let Some(version) = route.proxy_protocol {
        back.write_all(&proxy_protocol::encode(version, client.peer, client.local))
            .await?;
    }
    let copied = tokio::select! {
        // The Route may have changed while the connection was held.
        biased;
        () = revoked(shared, port, source) => Err(io::ErrorKind::PermissionDenied.into()),
        () = client.aborted() => Err(io::ErrorKind::ConnectionAborted.into()),
        copied = copy_bidirectional_with_sizes(&mut front, &mut back, BUFFER_BYTES, BUFFER_BYTES) => copied,
    };
    if copied.is_err() {
        // After a plain close, a truncated transfer would look complete.
        SockRef::from(&front).set_linger(Some(Duration::ZERO))?;
        back.reset_on_drop()?;
    }
    copied.map(|(_, returned)| observation.bytes = returned)
}

/// Completes when the port has no Route that allows the client.
async fn revoked(shared: &Shared, port: u16, source: Option<IpAddr>) {
    let mut changes = shared.tcp.table_changed.subscribe();
    let allows =
        |route: &Arc<TcpRoute>| route.guard.iter().all(|it| it.check_source(source).is_ok());
    let is_allowed = || shared.table.load().tcp.get(&port).is_some_and(allows);
    while is_allowed() && changes.changed().await.is_ok() {}
}
