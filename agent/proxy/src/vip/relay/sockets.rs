//! Creates sockets in another network namespace.

use std::io;

use kelson_agent_network::Netns;
use socket2::{Domain, Socket, Type};

/// Spreads the cost of entering the namespace.
const BATCH: usize = 32;

/// A supply of non-blocking IPv4 sockets.
pub(crate) struct Sockets {
    namespace: Netns,
    spare_tcp: Vec<Socket>,
    spare_udp: Vec<Socket>,
}

impl Sockets {
    pub(crate) fn new(namespace: Netns) -> Self {
        Self {
            namespace,
            spare_tcp: Vec::new(),
            spare_udp: Vec::new(),
        }
    }

    pub(crate) fn take(&mut self, is_udp: bool) -> io::Result<Socket> {
        let (spare, kind) = match is_udp {
            true => (&mut self.spare_udp, Type::DGRAM),
            false => (&mut self.spare_tcp, Type::STREAM),
        };
        if let Some(socket) = spare.pop() {
            return Ok(socket);
        }
        let open = || Socket::new(Domain::IPV4, kind.nonblocking(), None);
        self.namespace.enter(|| {
            let first = open()?;
            spare.extend((1..BATCH).map_while(|_| open().ok()));
            Ok(first)
        })?
    }
}
