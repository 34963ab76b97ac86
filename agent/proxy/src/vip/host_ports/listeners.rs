//! Keeps one socket on the host for each port of a rootless agent's tasks.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, Shutdown, SocketAddrV4};
use std::sync::Arc;

use kelson_agent_network::{Netlink, Netns, PortMapping, PortScope, interface_of, is_local};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::syn_filter::SynFilter;
use super::transparent::{Nodes, Transparent};
use crate::vip::frontends::Frontend;
use crate::vip::relay::{Budget, Sockets, tcp, udp};

const BACKLOG: i32 = 4096;
const UDP_BUFFER_BYTES: usize = 2 << 20;
/// For each UDP port. It bounds the memory that forged source addresses can take.
const MAX_FLOWS: usize = 16_384;

/// Why ports are not served, by their number.
pub(super) type Failures = BTreeMap<u16, String>;
type Target = (SocketAddrV4, PortScope);

struct Listener {
    target: Target,
    /// A copy for a successor.
    socket: Arc<Socket>,
    /// Its server stops accepting when this is dropped.
    backend: watch::Sender<Vec<SocketAddrV4>>,
}

pub(super) struct Listeners {
    host: Ipv4Addr,
    links: Netlink,
    sockets: Arc<Mutex<Sockets>>,
    nodes: Nodes,
    filter: SynFilter,
    connections: Arc<Budget>,
    inherited: BTreeMap<Frontend, Socket>,
    open: BTreeMap<Frontend, Listener>,
    /// Each returns once its connections have ended.
    servers: JoinSet<()>,
}

impl Listeners {
    pub(super) fn new(
        router: &Netns,
        host: Option<Ipv4Addr>,
        nodes: Nodes,
        inherited: Vec<Socket>,
    ) -> io::Result<Self> {
        let identify = |socket: Socket| {
            let address = socket.local_addr().ok()?.as_socket_ipv4()?;
            let is_udp = socket.r#type().ok()? == Type::DGRAM;
            Some((Frontend { address, is_udp }, socket))
        };
        // A connection takes two descriptors, and the ingress may need as many.
        let limit = getrlimit(Resource::Nofile)
            .current
            .unwrap_or(u32::MAX.into())
            / 4;
        let filter = SynFilter::new(&nodes.borrow());
        Ok(Self {
            host: host
                .filter(|it| is_local(*it))
                .unwrap_or(Ipv4Addr::UNSPECIFIED),
            links: router.enter(Netlink::open)??,
            sockets: Arc::new(Mutex::new(Sockets::new(router.clone()))),
            nodes,
            filter,
            connections: Budget::new(limit as usize),
            inherited: inherited.into_iter().filter_map(identify).collect(),
            open: BTreeMap::new(),
            servers: JoinSet::new(),
        })
    }

    /// Serves exactly these mappings, except those of tasks that have ended. Probes thus find a
    /// crashed task while its agent is down.
    pub(super) fn apply(&mut self, mappings: &[(Ipv4Addr, PortMapping)]) -> Failures {
        while self.servers.try_join_next().is_some() {}
        self.follow_nodes();
        let mut wanted = BTreeMap::new();
        for (address, port) in mappings
            .iter()
            .filter(|it| self.links.index_of(&interface_of(it.0)).is_ok())
        {
            let adds_loopback = port.scope == PortScope::Loopback && !self.host.is_unspecified();
            for host in adds_loopback
                .then_some(Ipv4Addr::LOCALHOST)
                .into_iter()
                .chain([self.host])
            {
                wanted.insert(
                    Frontend::new(host, port.host, port.is_udp),
                    (SocketAddrV4::new(*address, port.container), port.scope),
                );
            }
        }
        for (at, listener) in self
            .open
            .extract_if(.., |at, it| wanted.get(at) != Some(&it.target))
        {
            drop(listener.backend);
            // Frees the port for the next task before the server has closed its copy.
            if !at.is_udp
                && let Err(error) = listener.socket.shutdown(Shutdown::Both)
            {
                tracing::debug!(%error, address = %at.address, "a host port was already closed");
            }
        }
        let mut failures = Failures::new();
        for (at, target) in wanted {
            if !self.open.contains_key(&at)
                && let Err(error) = self.listen(at, target)
            {
                failures.insert(at.address.port(), describe(at, &error));
            }
        }
        self.inherited.clear();
        failures
    }

    fn follow_nodes(&mut self) {
        if self.nodes.has_changed().unwrap_or(false) {
            self.filter = SynFilter::new(&self.nodes.borrow_and_update());
            for (at, listener) in &self.open {
                if !at.is_udp && !listener.target.1.is_public() {
                    self.filter.attach(&listener.socket);
                }
            }
        }
    }

    fn listen(&mut self, at: Frontend, target: Target) -> io::Result<()> {
        let socket = self.inherited.remove(&at).map_or_else(|| bind(at), Ok)?;
        let (backend, backends) = watch::channel(vec![target.0]);
        let dialer = Arc::new(Transparent {
            sockets: Arc::clone(&self.sockets),
            nodes: self.nodes.clone(),
            scope: target.1,
        });
        let (copy, quota) = (socket.try_clone()?, self.connections.quota(at));
        if at.is_udp {
            self.servers.spawn(udp::serve(
                UdpSocket::from_std(copy.into())?,
                backends,
                dialer,
                quota,
                MAX_FLOWS,
            ));
        } else {
            match target.1.is_public() {
                true => SynFilter::detach(&socket),
                false => self.filter.attach(&socket),
            }
            socket.listen(BACKLOG)?;
            self.servers.spawn(tcp::serve(
                TcpListener::from_std(copy.into())?,
                backends,
                dialer,
                None,
                quota,
            ));
        }
        self.open.insert(
            at,
            Listener {
                target,
                socket: Arc::new(socket),
                backend,
            },
        );
        Ok(())
    }

    pub(super) fn saturation(&self) -> Option<String> {
        self.connections
            .problem("spread the load over more nodes, or raise the agent's open-file limit")
    }

    pub(super) fn sockets(&self) -> Vec<Arc<Socket>> {
        self.open
            .values()
            .map(|it| Arc::clone(&it.socket))
            .collect()
    }

    /// Leaves the sockets to a successor, and waits for the open connections.
    pub(super) async fn drain(mut self) {
        self.open.clear();
        while self.servers.join_next().await.is_some() {}
    }
}

fn bind(at: Frontend) -> io::Result<Socket> {
    let kind = if at.is_udp { Type::DGRAM } else { Type::STREAM };
    let socket = Socket::new(Domain::IPV4, kind.nonblocking(), None)?;
    match at.is_udp {
        true => socket.set_recv_buffer_size(UDP_BUFFER_BYTES)?,
        false => socket.set_reuse_address(true)?,
    }
    socket.bind(&at.address.into())?;
    Ok(socket)
}

fn describe(at: Frontend, error: &io::Error) -> String {
    let remedy = match error.kind() {
        io::ErrorKind::PermissionDenied => {
            "; use a port from 1024 up, or lower net.ipv4.ip_unprivileged_port_start"
        }
        _ => "",
    };
    format!("cannot listen on {at}: {error}{remedy}")
}
