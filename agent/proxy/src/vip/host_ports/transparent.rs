//! Dials a rootless container with the address of the client.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use kelson_agent_network::{PortScope, is_local};
use parking_lot::Mutex;
use socket2::Socket;
use tokio::sync::watch;

use crate::vip::relay::{Dialer, Sockets};

/// The addresses of the cluster's nodes.
pub(super) type Nodes = watch::Receiver<BTreeSet<Ipv4Addr>>;

pub(super) struct Transparent {
    pub(super) sockets: Arc<Mutex<Sockets>>,
    pub(super) nodes: Nodes,
    pub(super) scope: PortScope,
}

impl Dialer for Transparent {
    fn admits(&self, client: SocketAddr) -> bool {
        self.scope.is_public()
            || matches!(client.ip(), IpAddr::V4(it) if self.nodes.borrow().contains(&it))
            || is_on_this_node(client)
    }

    fn socket(&self, client: SocketAddr, is_udp: bool) -> io::Result<Socket> {
        let socket = self.sockets.lock().take(is_udp)?;
        // The node's own programs appear as the gateway, which network policy can recognize.
        if !is_on_this_node(client) {
            socket.set_ip_transparent_v4(true)?;
            socket.set_reuse_address(!is_udp)?;
            // A busy client would exhaust the ports that Linux picks from, which skips those in
            // TIME_WAIT. Its UDP port is left to the flows that the container opens to it.
            if is_udp || socket.bind(&client.into()).is_err() {
                socket.bind(&SocketAddr::new(client.ip(), 0).into())?;
            }
        }
        Ok(socket)
    }
}

fn is_on_this_node(client: SocketAddr) -> bool {
    matches!(client.ip(), IpAddr::V4(it) if it.is_loopback() || is_local(it))
}
