//! Shares one port between Raft and the API by routing on the ALPN of the TLS ClientHello.

use std::io;
use std::net::SocketAddr;

use kelson_model::access::Role;
use kelson_model::id::MemberId;
use rustls::server::Acceptor;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tokio_rustls::LazyConfigAcceptor;

use crate::connection::Connection;
use crate::handshakes::HandshakeSet;
use crate::listener::{Listener, ListenerLimits, PendingHandshake, accept, finish_handshake};
use crate::tls::{Protocol, ServerTls};

/// Accepts connections and completes the handshakes for Raft. The others are passed to the API's
/// [`Listener`].
///
/// *Guarantees*: members can connect regardless of API load. *Assumes*: it runs on a runtime that
/// is isolated from that load.
#[derive(Debug)]
pub struct PortAcceptor {
    tcp: std::net::TcpListener,
    tls: ServerTls,
    limits: ListenerLimits,
    others: mpsc::Sender<PendingHandshake>,
}

/// A connection after its ClientHello.
enum Routed {
    Member(MemberId, Connection),
    Other(PendingHandshake),
}

impl PortAcceptor {
    /// Creates a port's acceptor and the listener that it feeds.
    ///
    /// # Errors
    /// The socket has no address or cannot be moved to another runtime.
    pub fn new(
        tcp: TcpListener,
        tls: ServerTls,
        limits: ListenerLimits,
    ) -> io::Result<(Self, Listener)> {
        // Use the largest backlog. When a member fails, all its agents reconnect together, and a
        // dropped connection, even a member's, is retried only seconds later.
        SockRef::from(&tcp).listen(i32::MAX)?;
        let (others, arrivals) = mpsc::channel(limits.queue_capacity());
        let address = tcp.local_addr()?;
        let listener = Listener::from_acceptor(arrivals, address, tls.clone(), limits);
        let acceptor = Self {
            tcp: tcp.into_std()?,
            tls,
            limits,
            others,
        };
        Ok((acceptor, listener))
    }

    /// Passes each Raft connection to `serve` with its authenticated member ID. Runs forever.
    ///
    /// # Errors
    /// The socket cannot be registered with this runtime.
    pub async fn run(self, serve: impl Fn(MemberId, Connection)) -> io::Result<()> {
        let tcp = TcpListener::from_std(self.tcp)?;
        let mut hellos = HandshakeSet::new(self.limits);
        loop {
            let is_full = hellos.is_full();
            tokio::select! {
                routed = hellos.next() => match routed {
                    Some(Routed::Member(member, connection)) => serve(member, connection),
                    Some(Routed::Other(arrival)) => pass_to_listener(&self.others, arrival),
                    None => {}
                },
                accepted = accept(&tcp), if !is_full => if let Some((stream, address)) = accepted {
                    hellos.spawn(route(stream, address, self.tls.clone()));
                },
            }
        }
    }
}

/// Passes a client's connection to the API listener, or logs why it is dropped.
fn pass_to_listener(others: &mpsc::Sender<PendingHandshake>, arrival: PendingHandshake) {
    let address = arrival.address;
    match others.try_send(arrival) {
        Ok(()) => {}
        Err(TrySendError::Full(_)) => {
            tracing::warn!(%address, "dropped a connection: the accept queue is full");
        }
        Err(TrySendError::Closed(_)) => {
            tracing::info!(%address, "dropped a connection: the API listener has shut down");
        }
    }
}

/// Reads the ClientHello and routes the connection.
async fn route(stream: TcpStream, address: SocketAddr, tls: ServerTls) -> Option<Routed> {
    let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
    let start = start
        .inspect_err(|error| tracing::debug!(%address, %error, "a client connected without TLS"))
        .ok()?;
    let is_raft = {
        let hello = start.client_hello();
        let mut offered = hello.alpn().into_iter().flatten();
        offered.any(|name| name == Protocol::Raft.name())
    };
    if !is_raft {
        let stream = start.io.into_std();
        let stream = stream
            .inspect_err(|error| tracing::debug!(%error, "cannot forward a connection"))
            .ok()?;
        return Some(Routed::Other(PendingHandshake {
            hello: Box::new(start.accepted),
            stream,
            address,
        }));
    }
    let handshake = start.into_stream(tls.current());
    let (connection, peer) = finish_handshake(handshake, address, tls, None).await?;
    let identity = peer.certified.map(|certified| certified.identity);
    let member = identity.as_ref().filter(|own| own.role == Role::Member);
    if let Some(member) = member.and_then(|own| own.name.parse().ok()) {
        return Some(Routed::Member(member, connection));
    }
    tracing::info!(%address, shown = ?identity, "rejected a Raft connection from a client that is not a member");
    None
}
