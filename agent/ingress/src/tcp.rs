//! Relays a connection of a TCP route, or a TLS connection to a host that has moved.
//!
//! *Guarantees*: open connections last as long as a Route allows them.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kelson_telemetry::Outcome;
use socket2::SockRef;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use crate::client::Client;
use crate::dispatch::Dispatch;
use crate::proxy_protocol;
use crate::rejection::Rejection;
use crate::rule::TcpRoute;
use crate::shared::Shared;
use crate::table::Table;
use crate::telemetry::Observation;

const BUFFER_BYTES: usize = 16 << 10;

/// Finds the route of a connection.
type Find<'a> = &'a (dyn Fn(&Table) -> Option<Arc<TcpRoute>> + Sync);

/// Copies bytes and half-closes in both directions. `moved_host` is that of a TLS connection.
pub(crate) async fn relay(
    mut front: TcpStream,
    find: Find<'_>,
    moved_host: Option<&str>,
    client: &Client,
) -> io::Result<()> {
    if client.peer.lacks_proxy_header {
        return Err(io::Error::other("the PROXY protocol header is missing"));
    }
    let (shared, source) = (&client.shared, Some(client.peer.remote.ip()));
    let route = find(&shared.table.load());
    let route = route.ok_or(io::ErrorKind::NotFound)?;
    let mut observation = Observation::default();
    observation.begin(&client.peer, &shared.config, None);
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
    let mut back = shared
        .forwarder
        .streams
        .track(backend.address, socket, false);
    let _in_flight = dispatch
        .finish()
        .unwrap_or_else(|| backend.meter.begin(Some(backend.task)));
    observation.establish(None);
    let (from, to) = (client.peer.remote, client.peer.local);
    if let Some(host) = moved_host {
        back.write_all(&proxy_protocol::encode_forwarded(from, to, host))
            .await?;
    } else if let Some(version) = route.proxy_protocol {
        back.write_all(&proxy_protocol::encode(version, from, to))
            .await?;
    }
    let copied = tokio::select! {
        // The Route may have changed while the connection was held.
        biased;
        () = revoked(shared, find, source) => Err(io::ErrorKind::PermissionDenied.into()),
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

/// Completes when no Route allows the connection any more.
async fn revoked(shared: &Shared, find: Find<'_>, source: Option<IpAddr>) {
    let mut changes = shared.tcp.table_changed.subscribe();
    let allows =
        |route: &Arc<TcpRoute>| route.guard.iter().all(|it| it.check_source(source).is_ok());
    let is_allowed = || find(&shared.table.load()).as_ref().is_some_and(allows);
    while is_allowed() && changes.changed().await.is_ok() {}
}
