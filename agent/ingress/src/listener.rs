//! Accepts client connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use kelson_trust::{SniAcceptor, peek_server_name};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tokio::time::timeout;
use tracing::{debug, warn};

use crate::client::{Activity, Client};
use crate::dialer::configure;
use crate::peer::Peer;
use crate::proxy_protocol::{self, Header};
use crate::shared::Shared;
use crate::stream_state::StreamState;
use crate::table::Table;
use crate::workers::Workers;
use crate::{connection, tcp};

const ACCEPT_RETRY: Duration = Duration::from_millis(250);

/// What a listener serves.
#[derive(Clone)]
pub(crate) enum Mode {
    Http(Option<SniAcceptor>),
    Tcp(u16),
}

/// Runs until it is dropped, which loses no connection: none is held across an await.
pub(crate) async fn accept(
    listener: Arc<TcpListener>,
    mode: Mode,
    shared: Arc<Shared>,
    workers: Arc<Workers>,
    draining: watch::Receiver<bool>,
) {
    while let Ok(permit) = Arc::clone(&shared.connections).acquire_owned().await {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                warn!(%error, "the ingress cannot accept a connection; will retry");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let (mode, shared, draining) = (mode.clone(), Arc::clone(&shared), draining.clone());
        // It leaves this event loop for the worker's.
        let stream = stream.into_std();
        workers.spawn(async move {
            if let Err(error) = serve(stream, peer, mode, shared, draining, permit).await {
                debug!(%peer, %error, "an ingress connection failed");
            }
        });
    }
}

async fn serve(
    stream: io::Result<std::net::TcpStream>,
    peer: SocketAddr,
    mode: Mode,
    shared: Arc<Shared>,
    draining: watch::Receiver<bool>,
    permit: OwnedSemaphorePermit,
) -> io::Result<()> {
    let mut stream = TcpStream::from_std(stream?)?;
    configure(&stream)?;
    let config = &shared.config;
    let is_tls = matches!(mode, Mode::Http(Some(_)));
    let (header, moved_host) = read_header(&mut stream, peer, is_tls, &shared).await?;
    let ends = match header {
        Header::Proxied(peer, local) => [peer, local],
        Header::Local | Header::Missing => [peer, stream.local_addr()?],
    };
    let [peer, local] = ends.map(|it| SocketAddr::new(it.ip().to_canonical(), it.port()));
    let peer = Peer {
        remote: peer,
        local,
        address: HeaderValue::try_from(peer.ip().to_string()).map_err(io::Error::other)?,
        lacks_proxy_header: matches!(header, Header::Missing),
        is_tls,
        moved_host,
        is_trusted: config
            .trusted_proxies
            .iter()
            .any(|it| it.contains(&peer.ip())),
    };
    let client = Arc::new(Client {
        peer,
        activity: Activity::default(),
        stream: StreamState::default(),
        shared,
        draining,
        misdirected: Notify::new(),
        _permit: permit,
    });
    if let Some((name, pattern)) = passed_through(&stream, &client).await? {
        let source = client.peer.remote.ip();
        let find = |table: &Table| {
            let host = table.matches(&name).next()?;
            let host = Some(host).filter(|it| it.pattern == pattern)?;
            host.passthrough.clone().filter(|_| host.allows_all(source))
        };
        return tcp::relay(stream, &find, Some(pattern.as_str()), &client).await;
    }
    match mode {
        Mode::Http(tls) => connection::serve(stream, tls, client).await,
        Mode::Tcp(port) => {
            let find = |table: &Table| table.tcp.get(&port).cloned();
            tcp::relay(stream, &find, None, &client).await
        }
    }
}

/// Reads the PROXY protocol header that a peer must send, or that of a forwarded TLS connection.
/// Anyone may send the latter: its host only restricts, and its addresses need a trusted proxy.
async fn read_header(
    stream: &mut TcpStream,
    peer: SocketAddr,
    is_tls: bool,
    shared: &Shared,
) -> io::Result<(Header, Option<String>)> {
    let (config, peer) = (&shared.config, peer.ip().to_canonical());
    let limit = config.limits.first_request;
    if config.proxy_protocol.iter().any(|it| it.contains(&peer)) {
        return timeout(limit, proxy_protocol::read(stream)).await?;
    }
    if !is_tls {
        return Ok((Header::Local, None));
    }
    let (header, host) = timeout(limit, proxy_protocol::read_forwarded(stream)).await??;
    let is_trusted = config.trusted_proxies.iter().any(|it| it.contains(&peer));
    Ok((if is_trusted { header } else { Header::Local }, host))
}

/// The server name of a TLS connection and the host that matches it, if that has moved to another
/// cluster.
async fn passed_through(
    stream: &TcpStream,
    client: &Client,
) -> io::Result<Option<(String, String)>> {
    let shared = &client.shared;
    let is_possible = client.peer.is_tls && shared.table.load().has_passthrough;
    if !is_possible {
        return Ok(None);
    }
    let name = timeout(shared.config.limits.first_request, peek_server_name(stream)).await??;
    let table = shared.table.load();
    let host = table.matches(&name).next();
    let moved = host.filter(|it| it.passthrough.is_some());
    let pattern = moved.map(|it| it.pattern.clone());
    let only = client.peer.moved_host.as_ref();
    let pattern = pattern.filter(|it| only.is_none_or(|only| only == it));
    Ok(pattern.map(|it| (name, it)))
}
