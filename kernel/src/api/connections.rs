//! Accepts and serves API connections, and tracks whether each is authenticated.
//!
//! *Guarantees:* a stalled stream does not block others on its connection, unless dozens stall.
//! Shutdown stops accepting and drains open connections. Members are accepted regardless of client
//! load, and TLS handshakes run apart from requests and heartbeats. A connection that never
//! authenticates, or has lost all permissions, is closed within 30 seconds.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use kelson_kernel_runtime::executor::DedicatedRuntime;
use kelson_model::access::Role;
use kelson_model::id::MemberId;
use kelson_state::authz::Known;
use kelson_trust::{Connection, Listener, Peer, PortAcceptor};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::handle::kernel::Kernel;

/// Maximum streams per connection, which many agent sessions may share.
const MAX_STREAMS: u32 = 4096;
/// The flow-control window of a stream.
const STREAM_WINDOW: u32 = 1 << 20;
/// The flow-control window of a connection. This many stalled streams block the rest.
const CONNECTION_WINDOW: u32 = 64 * STREAM_WINDOW;
/// Bytes buffered per stream for a slow peer.
const SEND_BUFFER: usize = 256 << 10;
/// Maximum header size. OIDC tokens and group lists can be long.
const MAX_HEADER_BYTES: u32 = 64 << 10;

/// How long a connection may stay unauthenticated.
const AUTH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long its open requests may take after that. A joining node waits for a log entry.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The connection's peer, attached to each HTTP and gRPC request as an extension.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionPeer(pub(crate) Peer);

/// The caller that last authenticated on a connection without a client certificate. It is also a
/// request extension.
#[derive(Clone, Default)]
pub(super) struct ConnectionAuth(Arc<Mutex<Option<(Kernel, Known)>>>);

impl ConnectionAuth {
    /// Records an authenticated caller.
    pub(super) fn record(&self, kernel: &Kernel, known: &Known) {
        let mut last = self.0.lock();
        *last = Some((kernel.clone(), known.clone()));
    }

    /// Whether the recorded caller still has any permission.
    fn is_valid(&self) -> bool {
        let last = self.0.lock();
        last.as_ref().is_some_and(|(kernel, known)| {
            let rights = kernel.rules(&kernel.state()).rights(known);
            rights.is_ok_and(|rights| !rights.is_empty())
        })
    }
}

/// Accepts connections on the Raft threads. Raft connections are served there, and the rest are
/// passed to the API listener.
pub fn spawn_acceptor(kernel: &Kernel, acceptor: PortAcceptor) {
    let raft_server = kernel.member().raft_server();
    let serving = raft_server.clone();
    raft_server.spawn(async move {
        let serve = move |member: MemberId, connection| {
            serving.serve(Some(member.0), move || Ok(connection));
        };
        if let Err(error) = acceptor.run(serve).await {
            tracing::error!(%error, "cannot accept connections on the API port");
        }
    });
}

/// Serves until `shutdown` completes, then drains the connections.
pub(super) async fn serve(
    mut listener: Listener,
    router: Router,
    shutdown: impl Future<Output = ()>,
) -> io::Result<()> {
    let handshakes = listener
        .is_secure()
        .then(|| DedicatedRuntime::start("kelson-tls"));
    let handshakes = handshakes.transpose()?;
    if let Some(runtime) = &handshakes {
        listener.run_handshakes_on(runtime.handle().clone());
    }
    // Each connection holds a receiver, which both signals the shutdown and lets it be awaited.
    let (shutdown_tx, shutdown_rx) = watch::channel(false);
    let mut shutdown = pin!(shutdown);
    loop {
        tokio::select! {
            (connection, peer) = listener.accept() => {
                tokio::spawn(serve_connection(connection, peer, router.clone(), shutdown_rx.clone()));
            }
            () = &mut shutdown => break,
        }
    }
    drop((listener, shutdown_rx));
    shutdown_tx.send_replace(true);
    shutdown_tx.closed().await;
    Ok(())
}

async fn serve_connection(
    mut connection: Connection,
    peer: Peer,
    router: Router,
    mut shutdown_rx: watch::Receiver<bool>,
) {
    let role = peer.certified.as_ref().map(|auth| auth.identity.role);
    if role == Some(Role::Agent) {
        connection = connection.coalescing();
    }
    let router = TowerToHyperService::new(router);
    // Authenticated peers may idle: there is a connection slot for each.
    let is_authenticated = !peer.is_secure || peer.certified.is_some();
    let auth = ConnectionAuth::default();
    let request_auth = auth.clone();
    let service = service_fn(move |mut request: hyper::Request<Incoming>| {
        let caller = ConnectInfo(ConnectionPeer(peer.clone()));
        request.extensions_mut().insert(caller);
        if !is_authenticated {
            request.extensions_mut().insert(request_auth.clone());
        }
        let answer = router.call(request);
        async move { Ok::<_, Infallible>(answer.await.unwrap_or_else(|never| match never {})) }
    });
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http2()
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BUFFER)
        .max_header_list_size(MAX_HEADER_BYTES);
    let serving = builder.serve_connection_with_upgrades(TokioIo::new(connection), service);
    let mut serving = pin!(serving);
    let unauthenticated_after = async |time: Duration| {
        if is_authenticated {
            std::future::pending::<()>().await;
        }
        sleep(time).await;
        while auth.is_valid() {
            sleep(time).await;
        }
    };
    let is_over = tokio::select! {
        ended = serving.as_mut() => Some(ended),
        () = unauthenticated_after(AUTH_TIMEOUT) => None,
        _ = shutdown_rx.wait_for(|shutdown_rx| *shutdown_rx) => None,
    };
    let ended = match is_over {
        Some(ended) => ended,
        None => {
            serving.as_mut().graceful_shutdown();
            tokio::select! {
                ended = serving => ended,
                () = unauthenticated_after(DRAIN_TIMEOUT) => {
                    tracing::debug!("closing an unauthenticated connection to free a slot");
                    return;
                }
            }
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection has failed");
    }
}
