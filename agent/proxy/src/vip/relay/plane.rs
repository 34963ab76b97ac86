//! Keeps one listener for each frontend, and each client linked to the hub.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kelson_agent_network::{Integrity, Netlink, Netns, NextHop};
use kelson_model::discovery::ScopedName;
use kelson_shim::namespaces::Handle;
use rustix::process::{Resource, geteuid, getrlimit};
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::{broadcast, watch};
use tokio::task::JoinSet;

use super::dialer::FromHost;
use super::hub::Hub;
use super::service_port::ServicePort;
use super::{Budget, tcp, udp};
use crate::vip::containers::standalone_tasks;
use crate::vip::frontends::{Frontend, Frontends, Lost};
use crate::vip::handle::{Attachment, ServeDns};
use crate::vip::plane::{DataPlane, Wait, during};
use crate::vip::site::Site;

const MAX_CONNECTIONS: u64 = 16_384;
/// For each UDP port. The clients are the tasks of one node.
const MAX_FLOWS: usize = 512;
/// Announcements of lost backends that a connection can be behind.
const LOST_QUEUE: usize = 64;
/// The host's ID among the hub's clients.
const HOST: u64 = 0;

/// The backends of a listener, which stops when the sender is dropped.
pub(crate) type Backends = watch::Receiver<Vec<SocketAddrV4>>;

pub(crate) struct Relay {
    site: Site,
    hub: Hub,
    /// Present if the agent is root.
    host: Option<Netlink>,
    /// Each with the service for which it counts connections.
    listeners: BTreeMap<Frontend, (ScopedName, watch::Sender<Vec<SocketAddrV4>>)>,
    /// The directories of the tasks that are linked.
    tasks: BTreeSet<PathBuf>,
    max_listeners: usize,
    /// The frontends beyond that limit.
    waiting: BTreeSet<Frontend>,
    connections: Arc<Budget>,
    lost: broadcast::Sender<Arc<Lost>>,
    /// Each listener returns once its connections have ended.
    servers: JoinSet<()>,
    dns: JoinSet<()>,
}

impl Relay {
    pub(crate) fn new(site: Site, name_server: Ipv4Addr, serve_dns: &ServeDns) -> io::Result<Self> {
        let mut hub = Hub::open(site.clone(), name_server)?;
        let mut bind = |is_udp| {
            hub.bind(Frontend::new(name_server, 53, is_udp))
                .map_err(during("listen for DNS"))
        };
        let dns = JoinSet::from_iter([serve_dns(bind(true)?.into(), bind(false)?.into())]);
        // A connection takes two descriptors, so a quarter remains for DNS and the ingress.
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX) / 4;
        Ok(Self {
            site,
            hub,
            host: geteuid().is_root().then(Netlink::open).transpose()?,
            listeners: BTreeMap::new(),
            tasks: BTreeSet::new(),
            connections: Budget::new(limit.min(MAX_CONNECTIONS) as usize),
            max_listeners: limit as usize,
            waiting: BTreeSet::new(),
            lost: broadcast::Sender::new(LOST_QUEUE),
            servers: JoinSet::new(),
            dns,
        })
    }

    fn set(&mut self, frontend: Frontend, frontends: &Frontends) -> io::Result<()> {
        self.waiting.remove(&frontend);
        let (backends, owner) = (
            frontends.backends(frontend),
            frontends.owners.get(frontend.address.ip()),
        );
        let Some(owner) = owner.filter(|_| frontends.contains(frontend) && !frontend.is_wildcard())
        else {
            self.listeners.remove(&frontend);
            return Ok(());
        };
        let known = self.listeners.get(&frontend);
        if let Some((_, listener)) = known.filter(|it| it.0 == *owner || frontend.is_udp) {
            listener.send_replace(backends.to_vec());
        } else if known.is_none() && self.listeners.len() >= self.max_listeners {
            self.waiting.insert(frontend);
        } else {
            let socket = self
                .hub
                .bind(frontend)
                .map_err(during("listen at a virtual IP"))?;
            let (sender, backends) = watch::channel(backends.to_vec());
            let quota = self.connections.quota(frontend);
            if frontend.is_udp {
                self.servers.spawn(udp::serve(
                    UdpSocket::from_std(socket.into())?,
                    backends,
                    Arc::new(FromHost),
                    quota,
                    MAX_FLOWS,
                ));
            } else {
                self.servers.spawn(tcp::serve(
                    TcpListener::from_std(socket.into())?,
                    backends,
                    Arc::new(FromHost),
                    Some(ServicePort {
                        frontend,
                        lost: self.lost.clone(),
                        catalog: frontends.catalog.clone(),
                        meter: frontends.catalog.meter(owner),
                        queue: Arc::default(),
                    }),
                    quota,
                ));
            }
            self.listeners.insert(frontend, (owner.clone(), sender));
        }
        Ok(())
    }

    /// Another agent of this host may route the same range to a hub that lacks this address.
    fn route_from_host(&self, frontends: &Frontends, address: Ipv4Addr) -> io::Result<()> {
        let (metric, hop) = (self.site.metric(), NextHop::Gateway(self.hub.address));
        match (&self.host, frontends.at(address).next()) {
            (Some(host), Some(_)) => host.replace_route(address.into(), metric, hop),
            (Some(host), None) => host.delete_route(address.into(), metric),
            (None, _) => Ok(()),
        }
    }

    fn connect_task(&self, frontends: &Frontends, network: &Path) -> io::Result<()> {
        let task = Netns::open(network)?;
        self.hub
            .connect(&task.enter(Netlink::open)??, task.id()?, frontends.range)
            .map(drop)
    }

    /// Links the tasks that attached to an earlier hub or range, through their shims' handles.
    fn connect_tasks(&mut self, frontends: &Frontends) -> io::Result<()> {
        let linked = std::mem::take(&mut self.tasks);
        for task in standalone_tasks(&self.site)? {
            let result = match linked.contains(&task) {
                true => Ok(()),
                false => self.connect_task(frontends, &Handle::Network.path(&task)),
            };
            match result {
                Ok(()) => self.tasks.extend([task]),
                // It has just ended.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(?task, %error, "cannot link a task to virtual IPs"),
            }
        }
        Ok(())
    }

    /// Returns whether the host's link or one of its routes was missing.
    fn connect_clients(&mut self, frontends: &Frontends) -> io::Result<bool> {
        match &self.host {
            Some(host) => self.hub.connect(host, HOST, frontends.range),
            None => self.connect_tasks(frontends).map(|()| false),
        }
        .map_err(during("link to the relay"))
    }
}

impl DataPlane for Relay {
    fn install(&mut self, frontends: &Frontends) -> io::Result<()> {
        frontends.range.map_or(Ok(()), |it| self.hub.claim(it))?;
        self.tasks.clear();
        self.connect_clients(frontends)?;
        if self.host.is_some() {
            self.site.prune_routes(|to| {
                Some(to) == frontends.range
                    || to.addr() == self.hub.address
                    || frontends.at(to.addr()).next().is_some()
            })?;
        }
        let all = frontends.all().map(|it| it.0).chain(self.listeners.keys());
        let all = all.copied().collect();
        self.update(frontends, all)
    }

    fn update(&mut self, frontends: &Frontends, changed: BTreeSet<Frontend>) -> io::Result<()> {
        while self.servers.try_join_next().is_some() {}
        // A listener that cannot be opened must not leave the others with stale backends.
        let mut result = Ok(());
        for frontend in changed {
            result = result.and(self.set(frontend, frontends));
            result = result.and(self.route_from_host(frontends, *frontend.address.ip()));
        }
        while self.listeners.len() < self.max_listeners
            && let Some(frontend) = self.waiting.pop_first()
        {
            self.set(frontend, frontends)?;
        }
        result
    }

    fn disconnect(&mut self, _: &Frontends, lost: Lost) {
        // It fails if no connection is open.
        let _ = self.lost.send(Arc::new(lost));
    }

    fn problem(&self) -> Option<String> {
        let limit = self.max_listeners;
        (!self.waiting.is_empty()).then(|| {
            format!(
                "virtual IPs serve only {limit} service ports; raise the agent's open-file limit, \
                 or install nftables"
            )
        }).or_else(|| self.connections.problem("install nftables"))
    }

    fn inspect(&mut self, frontends: &Frontends, is_periodic: bool) -> io::Result<Integrity> {
        Ok(match is_periodic && self.connect_clients(frontends)? {
            true => Integrity::Changed,
            false => Integrity::Intact,
        })
    }

    fn attach(&mut self, frontends: &Frontends, task: &Attachment) -> io::Result<()> {
        match task {
            Attachment::Host if self.host.is_some() => Ok(()),
            Attachment::Host => Err(io::Error::other("the host's network needs a root agent")),
            Attachment::Shared => Err(io::Error::other(
                "the proxy has not found the agent's network namespace",
            )),
            Attachment::Rootless { network, .. } => self
                .connect_task(frontends, network)
                .map_err(during("link to the relay")),
        }
    }

    fn drain(mut self: Box<Self>) -> Wait<'static> {
        self.listeners.clear();
        self.dns.abort_all();
        Box::pin(async move { while self.servers.join_next().await.is_some() {} })
    }
}
