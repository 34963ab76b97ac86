//! A member's API listener, which runs TLS handshakes concurrently and within limits.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kelson_model::access::Role;
use kelson_model::time::WallTime;
use rustls::server::Accepted;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::sleep;
use tokio_rustls::{Accept, StartHandshake, TlsAcceptor};

use crate::connection::{Connection, TrustExpiry};
use crate::connection_limit::ConnectionLimiter;
use crate::handshakes::HandshakeSet;
use crate::identity::{CertificateInfo, issuer_of};
use crate::tls::{ServerTls, explain};

/// Delay after a transient accept error, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// A connection closes this long before its client certificate expires, so that clock skew causes
/// no request on it to be rejected.
const EXPIRY_MARGIN: Duration = Duration::from_secs(60);
/// The longest sleep, since the wall clock may be stepped.
const MAX_SLEEP: Duration = Duration::from_secs(3600);
/// Maximum handshakes that wait for a processor before their key exchange. Further clients wait to
/// be accepted, so that those that have begun finish before they are evicted.
const MAX_STARTING: usize = 4;
/// Closes the connection to a vanished peer after two minutes.
const KEEP_ALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(6);

/// Resource limits for unauthenticated clients.
#[derive(Debug, Clone, Copy)]
pub struct ListenerLimits {
    /// The handshake timeout.
    pub handshake: Duration,
    /// Maximum concurrent handshakes.
    pub handshakes: usize,
    /// At that limit, the oldest handshake is aborted after this long.
    pub evict_after: Duration,
    /// Maximum connections without a client certificate. One host may use half.
    pub unauthenticated: usize,
}

impl Default for ListenerLimits {
    fn default() -> Self {
        Self {
            handshake: Duration::from_secs(10),
            handshakes: 1024,
            evict_after: Duration::from_secs(1),
            unauthenticated: 1024,
        }
    }
}

impl ListenerLimits {
    /// Limits for a process with this many file descriptors. Unauthenticated clients get less than
    /// half, so that the log can always open a segment.
    pub fn within(files: u64) -> Self {
        let defaults = Self::default();
        let share = usize::try_from(files / 16).unwrap_or(usize::MAX).max(1);
        Self {
            handshakes: defaults.handshakes.min(share),
            unauthenticated: defaults.unauthenticated.min(share),
            ..defaults
        }
    }

    /// The capacity of the queue from the acceptor to the listener.
    pub(crate) fn queue_capacity(self) -> usize {
        self.handshakes.saturating_mul(4).max(1)
    }
}

/// The peer of an accepted connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The remote address.
    pub address: SocketAddr,
    /// Whether the connection is encrypted.
    pub is_secure: bool,
    /// The client certificate's identity, if one was presented.
    pub certified: Option<CertificateInfo>,
}

/// Accepts plaintext or TLS connections.
///
/// *Guarantees*: a slow, silent or non-TLS peer delays others by at most
/// [`ListenerLimits::evict_after`] and uses bounded memory. Errors never stop the listener.
#[derive(Debug)]
pub struct Listener {
    source: Source,
    tls: Option<ServerTls>,
    unauthenticated: Arc<ConnectionLimiter>,
    handshakes: HandshakeSet<(Connection, Peer)>,
    /// See [`MAX_STARTING`].
    starting: Arc<Semaphore>,
}

/// Where its connections come from.
#[derive(Debug)]
enum Source {
    /// A port of its own.
    Port(TcpListener),
    /// A port shared with Raft; see [`PortAcceptor`](crate::PortAcceptor).
    Acceptor(mpsc::Receiver<PendingHandshake>, SocketAddr),
}

/// A connection whose ClientHello has been read, in transit to another runtime.
#[derive(Debug)]
pub(crate) struct PendingHandshake {
    pub(crate) hello: Box<Accepted>,
    pub(crate) stream: std::net::TcpStream,
    pub(crate) address: SocketAddr,
}

/// A plaintext listener is bound to a non-loopback address.
#[derive(Debug, thiserror::Error)]
#[error("{0} is reachable from other hosts, so it requires TLS")]
pub struct TlsRequiredError(pub SocketAddr);

impl Listener {
    /// Serves TLS.
    pub fn secure(tcp: TcpListener, tls: ServerTls, limits: ListenerLimits) -> Self {
        Self::new(Source::Port(tcp), Some(tls), limits)
    }

    /// Serves plaintext on a loopback address.
    ///
    /// # Errors
    /// The address is not loopback or cannot be determined.
    pub fn plain(tcp: TcpListener) -> io::Result<Self> {
        let address = tcp.local_addr()?;
        if !address.ip().is_loopback() {
            return Err(io::Error::other(TlsRequiredError(address)));
        }
        Ok(Self::new(
            Source::Port(tcp),
            None,
            ListenerLimits::default(),
        ))
    }

    pub(crate) fn from_acceptor(
        arrivals: mpsc::Receiver<PendingHandshake>,
        address: SocketAddr,
        tls: ServerTls,
        limits: ListenerLimits,
    ) -> Self {
        Self::new(Source::Acceptor(arrivals, address), Some(tls), limits)
    }

    fn new(source: Source, tls: Option<ServerTls>, limits: ListenerLimits) -> Self {
        Self {
            source,
            tls,
            unauthenticated: Arc::new(ConnectionLimiter::new(limits.unauthenticated)),
            handshakes: HandshakeSet::new(limits),
            starting: Arc::new(Semaphore::new(MAX_STARTING)),
        }
    }

    /// Whether it serves TLS.
    pub fn is_secure(&self) -> bool {
        self.tls.is_some()
    }

    /// Runs handshakes on this runtime, so that a burst of them delays no established connection.
    pub fn run_handshakes_on(&mut self, runtime: Handle) {
        self.handshakes.runtime = Some(runtime);
    }

    /// The local address.
    ///
    /// # Errors
    /// It cannot be determined.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match &self.source {
            Source::Port(tcp) => tcp.local_addr(),
            Source::Acceptor(_, address) => Ok(*address),
        }
    }

    /// Returns the next connection that has completed its handshake. Cancel-safe.
    pub async fn accept(&mut self) -> (Connection, Peer) {
        loop {
            let is_full = self.handshakes.is_full();
            let next = async {
                let permit = Arc::clone(&self.starting).acquire_owned().await;
                (permit.ok(), self.source.next().await)
            };
            let (permit, arrived) = tokio::select! {
                over = self.handshakes.next() => match over {
                    Some(accepted) => return accepted,
                    None => continue,
                },
                arrived = next, if !is_full => arrived,
            };
            match (arrived, &self.tls) {
                (Some(Incoming::New(stream, address)), None) => {
                    let peer = Peer {
                        address,
                        is_secure: false,
                        certified: None,
                    };
                    return (Connection::plain(stream), peer);
                }
                (Some(Incoming::New(stream, address)), Some(tls)) => {
                    let start = |tls: &ServerTls| TlsAcceptor::from(tls.current()).accept(stream);
                    self.begin(start, permit, address, tls.clone());
                }
                (Some(Incoming::AfterHello(hello, stream, address)), Some(tls)) => {
                    let hello = StartHandshake::from_parts(*hello, stream);
                    let start = |tls: &ServerTls| hello.into_stream(tls.current());
                    self.begin(start, permit, address, tls.clone());
                }
                (Some(Incoming::AfterHello(..)), None) | (None, _) => {}
            }
        }
    }

    fn begin(
        &mut self,
        start: impl FnOnce(&ServerTls) -> Accept<TcpStream> + Send + 'static,
        permit: Option<OwnedSemaphorePermit>,
        address: SocketAddr,
        tls: ServerTls,
    ) {
        let unauthenticated = Arc::clone(&self.unauthenticated);
        self.handshakes.spawn(async move {
            let handshake = start(&tls);
            drop(permit);
            finish_handshake(handshake, address, tls, Some(unauthenticated)).await
        });
    }
}

/// A connection before its handshake.
enum Incoming {
    New(TcpStream, SocketAddr),
    AfterHello(Box<Accepted>, TcpStream, SocketAddr),
}

impl Source {
    async fn next(&mut self) -> Option<Incoming> {
        match self {
            Self::Port(tcp) => {
                let (stream, address) = accept(tcp).await?;
                Some(Incoming::New(stream, address))
            }
            Self::Acceptor(arrivals, _) => match arrivals.recv().await {
                Some(PendingHandshake {
                    hello,
                    stream,
                    address,
                }) => match TcpStream::from_std(stream) {
                    Ok(stream) => Some(Incoming::AfterHello(hello, stream, address)),
                    Err(error) => {
                        tracing::debug!(%error, "cannot register an accepted connection");
                        None
                    }
                },
                // The acceptor stops only when the process exits.
                None => std::future::pending().await,
            },
        }
    }
}

/// Accepts a TCP connection. Returns `None` after a transient error.
pub(crate) async fn accept(tcp: &TcpListener) -> Option<(TcpStream, SocketAddr)> {
    match tcp.accept().await {
        Ok((stream, address)) => {
            // With Nagle's algorithm, a small response could wait 40 ms for a delayed ACK.
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, "cannot set TCP_NODELAY");
            }
            if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&KEEP_ALIVE) {
                tracing::debug!(%error, "cannot enable TCP keepalive");
            }
            Some((stream, address))
        }
        Err(error) => {
            back_off_after(&error).await;
            None
        }
    }
}

/// Completes a handshake and identifies the peer. If there is a limiter, a peer without a
/// certificate needs a permit.
pub(crate) async fn finish_handshake(
    handshake: Accept<TcpStream>,
    address: SocketAddr,
    tls: ServerTls,
    unauthenticated: Option<Arc<ConnectionLimiter>>,
) -> Option<(Connection, Peer)> {
    match try_handshake(handshake, address, &tls, unauthenticated).await {
        Ok(accepted) => Some(accepted),
        Err(why) => {
            tracing::debug!(%address, why, "a handshake has failed");
            None
        }
    }
}

async fn try_handshake(
    handshake: Accept<TcpStream>,
    address: SocketAddr,
    tls: &ServerTls,
    unauthenticated: Option<Arc<ConnectionLimiter>>,
) -> Result<(Connection, Peer), String> {
    let stream = handshake.await.map_err(|error| explain(&error))?;
    let presented = stream.get_ref().1.peer_certificates();
    let presented = presented.and_then(|chain| chain.first());
    let certified = presented
        .map(|own| CertificateInfo::read(own))
        .transpose()
        .map_err(|error| error.to_string())?;
    if let Some(CertificateInfo { identity, .. }) = &certified
        && identity.role == Role::Member
        && !tls.admits_epoch(identity.epoch)
    {
        return Err(format!(
            "{} belongs to another recovery epoch",
            identity.name
        ));
    }
    let issuer = presented.and_then(|own| issuer_of(own));
    let expiry = certified.as_ref().zip(issuer).map(|(own, issuer)| {
        let (over, gone) = (near_expiry(own.until), tls.ca_removed(issuer));
        TrustExpiry::new(async move {
            tokio::select! {
                () = over => {}
                () = gone => {}
            }
        })
    });
    let permit = match (&certified, unauthenticated) {
        (Some(_), _) | (None, None) => None,
        (None, Some(unauthenticated)) => Some(
            unauthenticated
                .try_acquire(address.ip())
                .ok_or("too many unauthenticated connections")?,
        ),
    };
    let peer = Peer {
        address,
        is_secure: true,
        certified,
    };
    Ok((Connection::secure(stream, expiry, permit), peer))
}

/// Waits until [`EXPIRY_MARGIN`] before a certificate expires. The client then reconnects with its
/// renewed one.
async fn near_expiry(until: WallTime) {
    loop {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let past = now.unwrap_or_default().saturating_add(EXPIRY_MARGIN);
        let left = Duration::from_millis(until.0).saturating_sub(past);
        if left.is_zero() {
            return;
        }
        sleep(left.min(MAX_SLEEP)).await;
    }
}

/// Backs off after a transient system error. An error caused by a peer needs no delay.
async fn back_off_after(error: &io::Error) {
    let is_peer_error = matches!(
        error.kind(),
        io::ErrorKind::ConnectionRefused
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
    );
    if !is_peer_error {
        tracing::warn!(%error, "cannot accept a connection");
        sleep(ACCEPT_BACKOFF).await;
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[tokio::test]
    async fn accepted_connections_use_tcp_keepalive() {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _other = TcpStream::connect(tcp.local_addr().unwrap()).await.unwrap();
        let (stream, _) = accept(&tcp).await.unwrap();
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() <= Duration::from_secs(60));
    }

    #[test]
    fn unauthenticated_clients_use_less_than_half_of_the_descriptors() {
        for files in [256, 1024, 4096, 16_384, 1 << 20] {
            let limits = ListenerLimits::within(u64::try_from(files).unwrap_or_default());
            // Both the acceptor and the listener run handshakes.
            let accepted = 2 * limits.handshakes + limits.queue_capacity() + limits.unauthenticated;
            assert!(2 * accepted < files, "{accepted} of {files}");
        }
    }
}
