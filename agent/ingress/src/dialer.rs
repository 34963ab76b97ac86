//! Opens the connections to backends, and sets the options of all TCP sockets.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpSocket, TcpStream};

/// Creates sockets that network policy attributes to the ingress, and that reach every task address
/// that this node's containers reach.
pub trait BackendSockets: Debug + Send + Sync {
    /// Creates one for a target.
    ///
    /// # Errors
    /// The system refuses.
    fn open(&self, target: SocketAddr) -> io::Result<TcpSocket>;
}

/// By default, it connects like any program of the host.
#[derive(Debug, Clone, Default)]
pub(crate) struct Dialer(pub(crate) Option<Arc<dyn BackendSockets>>);

impl Dialer {
    pub(crate) async fn connect(&self, target: SocketAddr) -> io::Result<TcpStream> {
        match &self.0 {
            Some(sockets) => sockets.open(target)?.connect(target).await,
            None => TcpStream::connect(target).await,
        }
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
