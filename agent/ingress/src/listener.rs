//! Accepts client connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use kelson_trust::SniAcceptor;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tracing::{debug, warn};

use crate::client::{Activity, Client};
use crate::connection;
use crate::ingress::Shared;

const ACCEPT_RETRY: Duration = Duration::from_millis(250);

/// Runs until it is dropped, which loses no connection: none is held across an await.
pub(crate) async fn accept(
    listener: TcpListener,
    tls: Option<SniAcceptor>,
    shared: Arc<Shared>,
    draining: watch::Receiver<bool>,
) {
    while let Ok(permit) = Arc::clone(&shared.connections).acquire_owned().await {
        let (stream, peer) = match listener.accept().await {
            Ok((stream, peer)) => (stream, peer.ip().to_canonical()),
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
            Err(error) => {
                warn!(%error, "the ingress cannot accept a connection; will retry");
                tokio::time::sleep(ACCEPT_RETRY).await;
                continue;
            }
        };
        let client = Arc::new(Client {
            address: HeaderValue::try_from(peer.to_string())
                .unwrap_or(HeaderValue::from_static("unknown")),
            is_tls: tls.is_some(),
            is_trusted: shared
                .config
                .trusted_proxies
                .iter()
                .any(|it| it.contains(&peer)),
            activity: Activity::default(),
            shared: Arc::clone(&shared),
            draining: draining.clone(),
            _permit: permit,
        });
        let tls = tls.clone();
        tokio::spawn(async move {
            if let Err(error) = connection::serve(stream, tls, client).await {
                debug!(%peer, %error, "an ingress connection failed");
            }
        });
    }
}

/// Disables Nagle's algorithm, and detects a vanished peer of a silent stream within a minute.
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(30))
        .with_interval(Duration::from_secs(10))
        .with_retries(3);
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)
}
