//! Connects to a cluster with failover between members. The CLI, agents, the reconciler and members
//! all use it.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use kelson_http_client::HttpClient;
use parking_lot::RwLock;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::addresses::{Address, Addresses};
use crate::connection::{Connection, TrustExpiry};
use crate::identity::CertificateInfo;
use crate::tls::{ClientTls, Protocol, explain, is_rejection};

/// The TCP connect timeout per address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The TLS handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why connecting to an address failed.
#[derive(Debug, Clone, PartialEq, Eq)]
enum DialFailure {
    /// The connection was refused, closed, reset or timed out.
    Unreachable(String),
    /// TLS rejected a certificate, or the peer does not speak TLS.
    Untrusted(String),
    /// The member belongs to an earlier recovery epoch.
    Superseded,
    /// Plaintext is allowed only to loopback addresses.
    TlsRequired,
}

impl DialFailure {
    fn from_handshake(error: &io::Error) -> Self {
        if is_rejection(error) {
            Self::Untrusted(explain(error))
        } else {
            Self::Unreachable(format!("the TLS handshake was interrupted: {error}"))
        }
    }
}

impl fmt::Display for DialFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable(why) | Self::Untrusted(why) => f.write_str(why),
            Self::Superseded => f.write_str("a quorum recovery has superseded this member"),
            Self::TlsRequired => {
                f.write_str("connections to other hosts use TLS, which requires credentials")
            }
        }
    }
}

/// All addresses failed. Holds the reason for each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DialError {
    attempts: Vec<(Address, DialFailure)>,
}

impl DialError {
    /// Whether any attempt failed for a TLS or trust reason rather than being unreachable.
    pub fn is_trust_failure(&self) -> bool {
        let is_unreachable = |why: &DialFailure| {
            matches!(why, DialFailure::Unreachable(_) | DialFailure::Superseded)
        };
        self.attempts.iter().any(|(_, why)| !is_unreachable(why))
    }
}

impl DialError {
    /// The reasons, omitting the address if there is only one.
    pub fn why(&self) -> String {
        match self.attempts.as_slice() {
            [(_, why)] => why.to_string(),
            _ => self.to_string(),
        }
    }
}

impl fmt::Display for DialError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, (address, why)) in self.attempts.iter().enumerate() {
            let comma = if at == 0 { "" } else { "; " };
            write!(f, "{comma}{address}: {why}")?;
        }
        Ok(())
    }
}

impl std::error::Error for DialError {}

/// A shared dialer that tries the last working address first, then the others.
///
/// *Guarantees*: with TLS it never falls back to plaintext, and without TLS it connects only to
/// loopback. Every attempt has a timeout.
#[derive(Debug, Clone)]
pub struct Dialer {
    inner: Arc<Inner>,
    is_coalescing: bool,
}

#[derive(Debug)]
struct Inner {
    addresses: RwLock<Addresses>,
    tls: Option<ClientTls>,
    /// The required server identity, and the protocol to negotiate.
    expected_peer: Option<(String, Protocol)>,
    /// The index of the address to try first.
    first: AtomicUsize,
}

impl Dialer {
    /// Creates a TLS dialer.
    pub fn secure(addresses: Addresses, tls: ClientTls) -> Self {
        Self::new(addresses, Some(tls), None)
    }

    /// Creates a TLS dialer for one protocol and one member, such as `mbr_2`.
    pub fn secure_to(name: &str, addresses: Addresses, tls: ClientTls, protocol: Protocol) -> Self {
        Self::new(addresses, Some(tls), Some((name.to_owned(), protocol)))
    }

    /// Creates a plaintext dialer for loopback addresses.
    pub fn plain(addresses: Addresses) -> Self {
        Self::new(addresses, None, None)
    }

    fn new(
        addresses: Addresses,
        tls: Option<ClientTls>,
        expected_peer: Option<(String, Protocol)>,
    ) -> Self {
        Self {
            inner: Arc::new(Inner {
                addresses: RwLock::new(addresses),
                tls,
                expected_peer,
                first: AtomicUsize::new(0),
            }),
            is_coalescing: false,
        }
    }

    /// Enables write coalescing for shared connections; see [`Connection::coalescing`].
    #[must_use]
    pub fn coalescing(mut self) -> Self {
        self.is_coalescing = true;
        self
    }

    /// All addresses.
    pub fn addresses(&self) -> Addresses {
        self.inner.addresses.read().clone()
    }

    /// Replaces the addresses, still preferring the last working one.
    pub fn replace_addresses(&self, addresses: Addresses) {
        let last = self.preferred();
        let mut indexes = 0..addresses.count();
        let index = indexes.find(|index| addresses.get(*index) == last.as_ref());
        self.inner
            .first
            .store(index.unwrap_or(0), Ordering::Relaxed);
        *self.inner.addresses.write() = addresses;
    }

    /// Tries this address first, adding it if it is new.
    pub fn prefer(&self, address: &Address) {
        let addresses = self.addresses().and(&address.clone().into());
        let index = addresses.iter().position(|one| one == address);
        self.replace_addresses(addresses);
        let first = &self.inner.first;
        first.store(index.unwrap_or(0), Ordering::Relaxed);
    }

    /// Creates a dialer with the same settings for only this address.
    #[must_use]
    pub fn at(&self, address: Address) -> Self {
        let (tls, expected_peer) = (self.inner.tls.clone(), self.inner.expected_peer.clone());
        Self {
            is_coalescing: self.is_coalescing,
            ..Self::new(address.into(), tls, expected_peer)
        }
    }

    /// The highest recovery epoch that it knows of. It rejects members of earlier ones.
    pub fn epoch(&self) -> u64 {
        self.inner.tls.as_ref().map_or(0, |tls| tls.fence().get())
    }

    /// Rejects members below this recovery epoch.
    pub fn raise_epoch(&self, epoch: u64) {
        if let Some(tls) = &self.inner.tls {
            tls.fence().raise(epoch);
        }
    }

    /// Whether it uses TLS.
    pub fn is_secure(&self) -> bool {
        self.inner.tls.is_some()
    }

    /// `https` or `http`, for the URIs of requests.
    pub fn scheme(&self) -> &'static str {
        if self.is_secure() { "https" } else { "http" }
    }

    /// The address that is tried first: the one that answered last.
    pub fn preferred(&self) -> Option<Address> {
        let first = self.inner.first.load(Ordering::Relaxed);
        let addresses = self.addresses();
        addresses.get(first % addresses.count().max(1)).cloned()
    }

    /// Prefers the next address, because the current member responds but is unusable.
    pub fn skip_preferred(&self) {
        self.inner.first.fetch_add(1, Ordering::Relaxed);
    }

    /// An HTTP client of the cluster, which keeps its connection alive.
    pub fn into_http_client(self) -> HttpClient {
        HttpClient::keep_alive(move || {
            let dialer = self.clone();
            async move { dialer.connect().await.map(|(connection, _)| connection) }
        })
    }

    /// Connects.
    ///
    /// # Errors
    /// No address could be connected to.
    pub async fn connect(&self) -> Result<(Connection, Address), DialError> {
        let addresses = self.addresses();
        let count = addresses.count();
        let first = self.inner.first.load(Ordering::Relaxed);
        let mut attempts = Vec::new();
        for step in 0..count {
            let index = first.wrapping_add(step) % count.max(1);
            let Some(address) = addresses.get(index) else {
                continue;
            };
            match self.connect_to(address).await {
                Ok(mut connection) => {
                    self.inner.first.store(index, Ordering::Relaxed);
                    if self.is_coalescing {
                        connection = connection.coalescing();
                    }
                    return Ok((connection, address.clone()));
                }
                Err(why) => attempts.push((address.clone(), why)),
            }
        }
        Err(DialError { attempts })
    }

    async fn connect_to(&self, address: &Address) -> Result<Connection, DialFailure> {
        let late = |limit: Duration| {
            DialFailure::Unreachable(format!("no answer within {} s", limit.as_secs()))
        };
        let is_plain = self.inner.tls.is_none();
        let stream = timeout(CONNECT_TIMEOUT, connect_tcp(address, is_plain))
            .await
            .map_err(|_| late(CONNECT_TIMEOUT))??;
        // Requests are small and latency-sensitive.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "cannot set TCP_NODELAY");
        }
        let Some(tls) = &self.inner.tls else {
            return Ok(Connection::plain(stream));
        };
        let (config, host) = tls.current();
        let connector = TlsConnector::from(config);
        let handshake = match &self.inner.expected_peer {
            Some((_, protocol)) => connector
                .with_alpn(vec![protocol.name()])
                .connect(host, stream),
            None => connector.connect(host, stream),
        };
        let secured = timeout(HANDSHAKE_TIMEOUT, handshake)
            .await
            .map_err(|_| late(HANDSHAKE_TIMEOUT))?
            .map_err(|error| DialFailure::from_handshake(&error))?;
        let presented = secured.get_ref().1.peer_certificates();
        let presented = presented.and_then(|chain| CertificateInfo::read(chain.first()?).ok());
        let (name, epoch) = presented
            .map(|it| (it.identity.name, it.identity.epoch))
            .unwrap_or_default();
        tls.fence().raise(epoch);
        if epoch < tls.fence().get() {
            return Err(DialFailure::Superseded);
        }
        if let Some((expected_peer, _)) = &self.inner.expected_peer
            && name != *expected_peer
        {
            return Err(DialFailure::Untrusted(format!(
                "the server is {name}, not {expected_peer}"
            )));
        }
        let superseded = tls.fence().exceeds(epoch);
        let expiry = TrustExpiry::new(async move {
            superseded.await;
        });
        Ok(Connection::secure(secured, Some(expiry), None))
    }
}

async fn connect_tcp(address: &Address, is_plain: bool) -> Result<TcpStream, DialFailure> {
    let unreachable = |error: io::Error| DialFailure::Unreachable(error.to_string());
    let found = lookup_host(address.authority())
        .await
        .map_err(unreachable)?;
    let mut last = DialFailure::Unreachable("the name resolves to no address".to_owned());
    for one in found {
        if is_plain && !one.ip().is_loopback() {
            last = DialFailure::TlsRequired;
            continue;
        }
        match TcpStream::connect(one).await {
            Ok(stream) => return Ok(stream),
            Err(error) => last = unreachable(error),
        }
    }
    Err(last)
}

/// A connector for gRPC channels. It ignores the URI.
impl tower_service::Service<http::Uri> for Dialer {
    type Response = TokioIo<Connection>;
    type Error = DialError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, DialError>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), DialError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: http::Uri) -> Self::Future {
        let dialer = self.clone();
        Box::pin(async move {
            let (connection, _) = dialer.connect().await?;
            Ok(TokioIo::new(connection))
        })
    }
}
