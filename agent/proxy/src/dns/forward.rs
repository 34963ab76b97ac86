//! Relays queries for other names, unchanged and over the client's transport.
//!
//! *Flow:* servers are asked in order. A slow one is joined by the next, and may still answer
//! first; after one that is down, the next is asked sooner. *Guarantees:* each query has its own
//! source port, and a response counts only if its ID and question match.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hickory_proto::op::{Header, Message, MessageType, Query, ResponseCode};
use hickory_proto::serialize::binary::{BinDecodable as _, BinDecoder};
use parking_lot::{Mutex, MutexGuard};
use tokio::net::{TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::timeout_at;

use super::resolv_conf::name_servers;
use super::transport::{Transport, read_frame, write_frame};

/// Shared by all servers, and shorter than the 5 s after which stub resolvers give up.
const TIMEOUT: Duration = Duration::from_secs(4);
const RELOAD: Duration = Duration::from_secs(5);
/// This also ends a forwarding loop.
const MAX_IN_FLIGHT: usize = 1024;
/// A later server may not know the site's own names, so one lost packet must not promote it.
const DOWN_AFTER: u32 = 3;
/// The head start of a server that is down, so that it takes over again when it returns.
const HEAD_START: Duration = Duration::from_millis(50);

/// The servers that resolve names outside the cluster.
#[derive(Debug, Clone)]
pub enum Upstreams {
    /// These servers. With none, no other name exists.
    Fixed(Vec<SocketAddr>),
    /// Those of a `resolv.conf` file, which may change.
    File {
        /// The file.
        path: PathBuf,
        /// This server's address, which is skipped.
        own: SocketAddr,
    },
}

#[derive(Debug)]
pub(crate) struct Forwarder {
    upstreams: Upstreams,
    loaded: Mutex<(Option<Instant>, Vec<SocketAddr>)>,
    /// The consecutive failures of each server.
    failures: Arc<Mutex<HashMap<SocketAddr, u32>>>,
    /// Limits the exchanges that outlive their query.
    late: Arc<Semaphore>,
    permits: Semaphore,
}

impl Forwarder {
    pub(crate) fn new(upstreams: Upstreams) -> Self {
        Self {
            upstreams,
            loaded: Mutex::default(),
            failures: Arc::default(),
            late: Arc::new(Semaphore::new(16)),
            permits: Semaphore::new(MAX_IN_FLIGHT),
        }
    }

    fn servers(&self) -> Vec<SocketAddr> {
        let (path, own) = match &self.upstreams {
            Upstreams::Fixed(servers) => return servers.clone(),
            Upstreams::File { path, own } => (path, *own),
        };
        let (at, servers) = &mut *self.loaded.lock();
        if at.is_none_or(|at| at.elapsed() > RELOAD) {
            *at = Some(Instant::now());
            match name_servers(path, own) {
                Ok(read) => *servers = read,
                Err(error) => tracing::warn!(%error, ?path, "cannot read the name servers"),
            }
        }
        servers.clone()
    }

    fn failures(&self) -> MutexGuard<'_, HashMap<SocketAddr, u32>> {
        self.failures.lock()
    }

    fn is_down(&self, server: &SocketAddr) -> bool {
        let failures = self.failures().get(server).copied();
        failures.is_some_and(|count| count >= DOWN_AFTER)
    }

    fn record_failure(&self, server: SocketAddr, error: &io::Error) {
        let mut failures = self.failures();
        let count = failures.get(&server).map_or(1, |it| it.saturating_add(1));
        failures.insert(server, count);
        if count == DOWN_AFTER {
            tracing::warn!(%error, %server, "an upstream DNS server is down");
        }
    }

    pub(crate) async fn forward(
        &self,
        request: &Message,
        packet: &[u8],
        transport: Transport,
    ) -> Result<Vec<u8>, ResponseCode> {
        let servers = self.servers();
        // Any other code makes musl wait for its whole timeout.
        let count = u32::try_from(servers.len()).unwrap_or(u32::MAX);
        let limit = TIMEOUT.checked_div(count).ok_or(ResponseCode::NXDomain)?;
        let permit = self.permits.try_acquire();
        let _permit = permit.map_err(|_| ResponseCode::ServFail)?;
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let (mut rejection, mut asked) = (None, FuturesUnordered::new());
        let mut servers = servers.into_iter().peekable();
        while let Some(server) = servers.next() {
            let (request, packet, failures) =
                (request.clone(), packet.to_vec(), Arc::clone(&self.failures));
            asked.push(async move {
                let result = exchange(server, &request, &packet, transport).await;
                if result.is_ok() {
                    failures.lock().remove(&server);
                }
                (server, result)
            });
            let is_last = servers.peek().is_none();
            let patience = if self.is_down(&server) {
                HEAD_START
            } else {
                limit
            };
            let until = if is_last {
                deadline
            } else {
                tokio::time::Instant::now() + patience
            };
            loop {
                let Ok(answered) = timeout_at(until, asked.next()).await else {
                    self.record_failure(server, &io::ErrorKind::TimedOut.into());
                    break;
                };
                match answered {
                    None => break,
                    Some((_, Ok((ResponseCode::ServFail | ResponseCode::Refused, it)))) => {
                        rejection = Some(it)
                    }
                    Some((_, Ok((_, response)))) => {
                        // A late answer still shows that its server is up.
                        if !asked.is_empty()
                            && let Ok(permit) = Arc::clone(&self.late).try_acquire_owned()
                        {
                            tokio::spawn(async move {
                                let _finished = (permit, timeout_at(deadline, asked.count()).await);
                            });
                        }
                        return Ok(response);
                    }
                    Some((from, Err(error))) => self.record_failure(from, &error),
                }
                if !is_last {
                    break;
                }
            }
        }
        rejection.ok_or(ResponseCode::ServFail)
    }
}

async fn exchange(
    server: SocketAddr,
    request: &Message,
    packet: &[u8],
    transport: Transport,
) -> io::Result<(ResponseCode, Vec<u8>)> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_frame(&mut stream, packet).await?;
        let response = read_frame(&mut stream).await?;
        let code = matching_code(request, &response).ok_or(io::ErrorKind::InvalidData)?;
        return Ok((code, response));
    }
    let socket = connect(server)?;
    socket.set_nonblocking(true)?;
    let socket = UdpSocket::from_std(socket)?;
    socket.send(packet).await?;
    // Some servers exceed the client's limit, and many clients accept that.
    let mut response = vec![0; usize::from(request.max_payload().max(4096))];
    loop {
        let length = socket.recv(&mut response).await?;
        if let Some(code) = response
            .get(..length)
            .and_then(|it| matching_code(request, it))
        {
            response.truncate(length);
            return Ok((code, response));
        }
    }
}

fn matching_code(request: &Message, response: &[u8]) -> Option<ResponseCode> {
    let mut decoder = BinDecoder::new(response);
    let header = Header::read(&mut decoder).ok()?;
    let is_same_question = match header.counts.queries {
        0 => !matches!(
            header.response_code,
            ResponseCode::NoError | ResponseCode::NXDomain
        ),
        _ => Query::read(&mut decoder).ok().as_ref() == request.queries.first(),
    };
    let is_response = header.id == request.id && header.message_type == MessageType::Response;
    (is_response && is_same_question).then_some(header.response_code)
}

fn connect(peer: SocketAddr) -> io::Result<std::net::UdpSocket> {
    let any: IpAddr = match peer {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    socket.connect(peer)?;
    Ok(socket)
}

/// Returns whether this host has an address, by a route lookup that sends no packet.
pub(crate) fn is_local(address: IpAddr) -> bool {
    let address = address.to_canonical();
    let source = || connect((address, 53).into())?.local_addr();
    address.is_loopback() || source().is_ok_and(|it| it.ip() == address)
}
