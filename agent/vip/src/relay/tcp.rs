//! Relays the TCP connections of one frontend.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::plane::Backends;

const ATTEMPTS: usize = 3;
/// For each backend but the last. It allows one retransmitted SYN.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);
/// Frees the connections of a vanished namespace or host.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));
const BUFFER: usize = 32 << 10;

/// The backends whose nodes were just found to be unreachable.
type Lost = watch::Receiver<BTreeSet<SocketAddrV4>>;

/// Balances in round robin. After the frontend's removal, it waits for its connections.
pub(super) async fn serve(
    listener: TcpListener,
    mut changes: Backends,
    lost: Lost,
    limit: Arc<Semaphore>,
) {
    let (mut connections, backends, mut next, mut was_full) =
        (JoinSet::new(), changes.clone(), 0, false);
    let mut start = |client: TcpStream, connections: &mut JoinSet<()>| {
        let permit = Arc::clone(&limit).try_acquire_owned();
        if !std::mem::replace(&mut was_full, permit.is_err()) && was_full {
            tracing::warn!("the relay is at its connection limit; resetting new connections");
        }
        let Ok(permit) = permit else {
            return reset(&client);
        };
        let all = backends.borrow();
        next = (next + 1) % all.len().max(1);
        let candidates = all.iter().cycle().skip(next).take(all.len().min(ATTEMPTS));
        let candidates: Vec<_> = candidates.copied().collect();
        let (backends, lost) = (backends.clone(), lost.clone());
        connections.spawn(async move {
            if let Err(error) = relay(client, &candidates, backends, lost).await {
                tracing::debug!(%error, ?candidates, "a relayed connection failed");
            }
            drop(permit);
        });
    };
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => start(client, &mut connections),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection to a virtual IP");
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
            Some(_) = connections.join_next() => {}
            changed = changes.changed() => if changed.is_err() { break },
        }
    }
    // Closing would reset the connections that are still queued.
    while let Ok(client) = accept_queued(&listener) {
        start(client, &mut connections);
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

fn accept_queued(listener: &TcpListener) -> io::Result<TcpStream> {
    let (client, _) = SockRef::from(listener).accept()?;
    client.set_nonblocking(true)?;
    TcpStream::from_std(client.into())
}

async fn relay(
    mut client: TcpStream,
    candidates: &[SocketAddrV4],
    backends: Backends,
    mut lost: Lost,
) -> io::Result<()> {
    let mut backend = connect(candidates).await.inspect_err(|_| reset(&client))?;
    for stream in [&client, &backend] {
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)?;
    }
    let peer = backend.peer_addr()?;
    let is_peer = |it: &SocketAddrV4| peer == (*it).into();
    let is_served = || backends.has_changed().is_ok() && backends.borrow().iter().any(is_peer);
    let is_lost = async {
        lost.wait_for(|it| it.iter().any(is_peer) && !is_served())
            .await
            .is_ok()
    };
    let copied = tokio::select! {
        copied = copy_bidirectional_with_sizes(&mut client, &mut backend, BUFFER, BUFFER) => copied,
        true = is_lost => Err(io::ErrorKind::HostUnreachable.into()),
    };
    copied
        .map(drop)
        .inspect_err(|_| [&client, &backend].into_iter().for_each(reset))
}

async fn connect(candidates: &[SocketAddrV4]) -> io::Result<TcpStream> {
    let (last, others) = candidates
        .split_last()
        .ok_or(io::ErrorKind::ConnectionRefused)?;
    for backend in others {
        match timeout(FAILOVER_TIMEOUT, TcpStream::connect(*backend)).await {
            Ok(Ok(stream)) => return Ok(stream),
            failure => tracing::debug!(%backend, ?failure, "trying the next backend"),
        }
    }
    timeout(CONNECT_TIMEOUT, TcpStream::connect(*last)).await?
}

/// Makes closing send a reset, so that the peer does not take a failure for the end of the data.
fn reset(stream: &TcpStream) {
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
