//! Streams the results of role checks to proxies, as JSON lines over mutual TLS. It reads nothing
//! from them after the handshake.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::roles::{Claims, HEARTBEAT};
use kelson_trust::AgentTls;
use rustix::net::sockopt::set_tcp_user_timeout;
use rustix::process::{Resource, getrlimit};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// A host has one connection for each of its proxies.
const MAX_PER_CLIENT: usize = 32;
/// When a connection whose data is not acknowledged is closed.
const DEAD_AFTER_MS: u32 = 10_000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Serves until it is dropped. `is_taken` tells whether another process holds the port.
pub(crate) async fn serve_claims(
    host: String,
    port: u16,
    tls: AgentTls,
    claims: watch::Receiver<Claims>,
    is_taken: watch::Sender<bool>,
) {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(60));
    loop {
        let Err(error) = listen(&host, port, &tls, &claims, &is_taken).await;
        if error.kind() == io::ErrorKind::AddrInUse {
            is_taken.send_if_modified(|it| !std::mem::replace(it, true));
        }
        tracing::warn!(%error, port, "cannot serve role checks on the last port of --port-range, so they reach proxies only through the kernel; will retry");
        sleep(backoff.next_delay()).await;
    }
}

async fn listen(
    host: &str,
    port: u16,
    tls: &AgentTls,
    claims: &watch::Receiver<Claims>,
    is_taken: &watch::Sender<bool>,
) -> io::Result<std::convert::Infallible> {
    let listener = match TcpListener::bind((host.trim_matches(['[', ']']), port)).await {
        // Behind NAT, the agent's address is not a local one.
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await?
        }
        bound => bound?,
    };
    is_taken.send_if_modified(std::mem::take);
    let limit = getrlimit(Resource::Nofile)
        .current
        .and_then(|it| usize::try_from(it / 4).ok());
    let (mut streams, mut clients) = (JoinSet::new(), BTreeMap::<IpAddr, usize>::new());
    loop {
        let (stream, client) = listener.accept().await?;
        while let Some(Ok(closed)) = streams.try_join_next() {
            if let Some(count @ 2..) = clients.remove(&closed) {
                clients.insert(closed, count - 1);
            }
        }
        let (client, tls, claims) = (client.ip(), tls.clone(), claims.clone());
        if limit.is_some_and(|it| streams.len() >= it)
            || clients.get(&client) == Some(&MAX_PER_CLIENT)
        {
            tracing::debug!(%client, "too many connections for role checks");
            continue;
        }
        *clients.entry(client).or_default() += 1;
        streams.spawn(async move {
            let Err(error) = send(stream, &tls, claims).await;
            tracing::trace!(%client, %error, "a stream of role checks closed");
            client
        });
    }
}

async fn send(
    stream: TcpStream,
    tls: &AgentTls,
    mut claims: watch::Receiver<Claims>,
) -> io::Result<std::convert::Infallible> {
    stream.set_nodelay(true)?;
    set_tcp_user_timeout(&stream, DEAD_AFTER_MS)?;
    let mut stream = timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await??;
    claims.mark_changed();
    loop {
        let mut line = Vec::new();
        if let Ok(changed) = timeout(HEARTBEAT, claims.changed()).await {
            changed.map_err(io::Error::other)?;
            line = serde_json::to_vec(&*claims.borrow_and_update())?;
        }
        line.push(b'\n');
        stream.write_all(&line).await?;
        stream.flush().await?;
    }
}
