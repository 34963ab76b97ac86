//! Relays the TCP connections of one frontend or host port.

use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::io::copy_bidirectional_with_sizes;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::Dialer;
use super::budget::Quota;
use super::plane::Backends;
use super::service_port::ServicePort;

const ATTEMPTS: usize = 3;
/// For each backend but the last. It allows one retransmitted SYN.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(500);
/// Frees the connections of a vanished namespace or host.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new().with_time(Duration::from_secs(60));
const BUFFER: usize = 32 << 10;

/// Balances in round robin. After the frontend's removal, it waits for its connections.
pub(crate) async fn serve(
    listener: TcpListener,
    mut changes: Backends,
    dialer: Arc<dyn Dialer>,
    service: Option<ServicePort>,
    quota: Arc<Quota>,
) {
    let (mut connections, backends, mut next) = (JoinSet::new(), changes.clone(), 0_usize);
    let mut start = |client: TcpStream, connections: &mut JoinSet<()>| {
        let Some(source) = client.peer_addr().ok().filter(|it| dialer.admits(*it)) else {
            return reset(&client);
        };
        let Some(permit) = quota.acquire() else {
            quota.report_saturation();
            return reset(&client);
        };
        next = next.wrapping_add(1);
        let (backends, service, dialer) = (backends.clone(), service.clone(), Arc::clone(&dialer));
        connections.spawn(async move {
            if let Err(error) = relay(client, source, &*dialer, next, backends, service).await {
                tracing::debug!(%error, "a relayed connection failed");
            }
            drop(permit);
        });
    };
    loop {
        tokio::select! {
            biased;
            changed = changes.changed() => if changed.is_err() { break },
            Some(_) = connections.join_next() => {}
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => start(client, &mut connections),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection to relay");
                    sleep(ACCEPT_BACKOFF).await;
                }
            },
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
    source: SocketAddr,
    dialer: &dyn Dialer,
    turn: usize,
    backends: Backends,
    service: Option<ServicePort>,
) -> io::Result<()> {
    let open = || dialer.socket(source, false);
    let connected = match &service {
        Some(service) => service
            .connect(backends, turn, open)
            .await
            .map(|it| (it.0, Some(it.1))),
        None => connect(backends, turn, open).await.map(|it| (it, None)),
    };
    let ((peer, mut backend), _in_flight) = connected.inspect_err(|_| reset(&client))?;
    let lost = service
        .as_ref()
        .map(|it| (it.frontend, it.lost.subscribe()));
    for stream in [&client, &backend] {
        stream.set_nodelay(true)?;
        SockRef::from(stream).set_tcp_keepalive(&KEEPALIVE)?;
    }
    // `service` keeps the channel open.
    let is_lost = async {
        let Some((frontend, mut lost)) = lost else {
            return std::future::pending().await;
        };
        while !lost.recv().await.is_ok_and(|it| it.ends(frontend, peer)) {}
    };
    let copied = tokio::select! {
        copied = copy_bidirectional_with_sizes(&mut client, &mut backend, BUFFER, BUFFER) => copied,
        () = is_lost => Err(io::ErrorKind::HostUnreachable.into()),
    };
    copied
        .map(drop)
        .inspect_err(|_| [&client, &backend].into_iter().for_each(reset))
}

/// Gives up on a backend as soon as it is ejected or removed.
pub(super) async fn connect(
    mut backends: Backends,
    turn: usize,
    open: impl Fn() -> io::Result<Socket>,
) -> io::Result<(SocketAddrV4, TcpStream)> {
    let (mut tried, mut failure) = (
        Vec::new(),
        io::Error::from(io::ErrorKind::ConnectionRefused),
    );
    while tried.len() < ATTEMPTS {
        let (next, is_last) = {
            let all = backends.borrow();
            let (earlier, later) = all.split_at(turn % all.len().max(1));
            let mut left = later
                .iter()
                .chain(earlier)
                .filter(|it| !tried.contains(*it));
            (
                left.next().copied(),
                left.next().is_none() || tried.len() + 1 == ATTEMPTS,
            )
        };
        let Some(backend) = next else { break };
        let limit = if is_last {
            CONNECT_TIMEOUT
        } else {
            FAILOVER_TIMEOUT
        };
        let socket = TcpSocket::from_std_stream(open()?.into());
        let is_withdrawn = async { backends.wait_for(|it| !it.contains(&backend)).await.is_ok() };
        failure = tokio::select! {
            biased;
            connected = timeout(limit, socket.connect(backend.into())) => match connected {
                Ok(Ok(stream)) => return Ok((backend, stream)),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            },
            true = is_withdrawn => io::ErrorKind::HostUnreachable.into(),
        };
        tracing::debug!(%backend, %failure, "cannot connect to a backend");
        tried.push(backend);
    }
    Err(failure)
}

/// Makes closing send a reset, so that the peer does not take a failure for the end of the data.
fn reset(stream: &TcpStream) {
    let _ = SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
