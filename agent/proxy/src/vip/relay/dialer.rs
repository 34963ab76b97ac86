//! How a relay treats its clients.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

/// Admits clients, and supplies the sockets through which they reach a backend.
pub(crate) trait Dialer: Send + Sync {
    fn admits(&self, _client: SocketAddr) -> bool {
        true
    }

    /// Returns a non-blocking socket that is ready to connect.
    fn socket(&self, client: SocketAddr, is_udp: bool) -> io::Result<Socket>;
}

/// Dials from the host's namespace, with the host's address.
pub(super) struct FromHost;

impl Dialer for FromHost {
    fn socket(&self, _: SocketAddr, is_udp: bool) -> io::Result<Socket> {
        let kind = if is_udp { Type::DGRAM } else { Type::STREAM };
        Socket::new(Domain::IPV4, kind.nonblocking(), None)
    }
}
