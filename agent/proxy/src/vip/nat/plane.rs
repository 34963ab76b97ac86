//! Keeps the table, its routes and connection tracking in step with the frontends.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpListener, UdpSocket};
use std::os::fd::{AsFd as _, OwnedFd};
use std::time::Duration;

use ipnet::Ipv4Net;
use kelson_agent_catalog::Ejections;
use kelson_agent_network::nftables::rules::virtual_ips;
use kelson_agent_network::nftables::{Kind, Table, Transaction};
use kelson_agent_network::{
    HostPorts, Integrity, Netlink, Netns, NetworkError, NextHop, abort_socket, delete_flows,
    find_flows, is_local, keep_half_closed_connections,
};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::monitor::{Monitor, Target};
use super::table::{Installed, Wanted};
use crate::vip::containers::ContainerNetwork;
use crate::vip::frontends::{Frontend, Frontends, Lost};
use crate::vip::handle::{Attachment, ServeDns};
use crate::vip::paths::paths_of;
use crate::vip::plane::{DataPlane, Wait, during};
use crate::vip::site::Site;

/// How long flows to a removed UDP backend remain, for the replies that are in flight.
pub(crate) const UDP_GRACE: Duration = Duration::from_millis(200);
/// Without root, `nft` cannot send more than about 200 kB at once. A transaction ends after this
/// many elements.
const ROOTLESS_ELEMENTS: usize = 1000;
const MONITOR_RETRY: Duration = Duration::from_secs(60);

pub(crate) struct Nat {
    router: Netns,
    site: Site,
    address: Option<Ipv4Addr>,
    name_server: Ipv4Addr,
    /// The sockets of DNS, by whether they are UDP.
    dns_ports: [(bool, SocketAddrV4); 2],
    _dns: JoinSet<()>,
    table: Table,
    events: AsyncFd<OwnedFd>,
    installed: Installed,
    host_ports: HostPorts,
    flush_at: Option<Instant>,
    /// Starts with the first autoscaled service.
    monitor: Option<Monitor>,
    /// Why it cannot, and since when. Other services must work on a Linux that lacks its modules.
    monitor_failure: Option<(String, Instant)>,
}

impl Nat {
    pub(crate) fn new(
        router: Netns,
        site: Site,
        address: Option<Ipv4Addr>,
        name_server: Ipv4Addr,
        serve_dns: &ServeDns,
    ) -> io::Result<Self> {
        let table = router
            .enter(|| site.open_table(Kind::VirtualIps))?
            .map_err(io::Error::other)?;
        #[expect(
            deprecated,
            reason = "the successor is unsafe; this descriptor is owned"
        )]
        let events =
            AsyncFd::with_interest(table.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
        // The namespace of a rootless agent has no loopback address.
        let dns = if router.is_host() {
            Ipv4Addr::LOCALHOST
        } else {
            name_server
        };
        let (udp, tcp) = router.enter(|| {
            if !dns.is_loopback() {
                Netlink::open()?.replace_route(dns.into(), 0, NextHop::Local)?;
            }
            bind_dns(dns)
        })??;
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self {
            installed: Installed::default(),
            router,
            site,
            address,
            name_server,
            dns_ports: [
                (true, SocketAddrV4::new(dns, udp.local_addr()?.port())),
                (false, SocketAddrV4::new(dns, tcp.local_addr()?.port())),
            ],
            _dns: JoinSet::from_iter([serve_dns(udp, tcp)]),
            table,
            events,
            host_ports: HostPorts::default(),
            flush_at: None,
            monitor: None,
            monitor_failure: None,
        })
    }

    /// Routes to `lo` let `connect` succeed without a default route, and keep packets on the host
    /// if the table is deleted.
    fn routes(&self, frontends: &Frontends) -> Vec<(Ipv4Net, NextHop)> {
        let from = |source| NextHop::Interface(Netlink::LOOPBACK, source);
        let source = self.address.filter(|it| is_local(*it));
        let dns = (self.name_server.into(), from(Some(Ipv4Addr::LOCALHOST)));
        let mut routes = Vec::from_iter(self.router.is_host().then_some(dns));
        routes.extend(frontends.range.map(|it| (it, from(source))));
        routes
    }

    fn transaction_limit(&self) -> usize {
        match self.router.is_host() {
            true => usize::MAX,
            false => ROOTLESS_ELEMENTS,
        }
    }

    fn resolve(&self, frontends: &Frontends, changed: impl Iterator<Item = Frontend>) -> Wanted {
        let resolve = |frontend: Frontend| {
            let backends = frontends.backends(frontend).iter();
            (
                frontend,
                backends
                    .map(|it| self.host_ports.resolve(frontend.is_udp, *it))
                    .collect(),
            )
        };
        changed.map(resolve).collect()
    }

    /// Returns the complete content of the table, and the transactions that add it.
    fn build(&self, frontends: &Frontends) -> (Installed, Vec<Transaction>) {
        let dns = |(is_udp, server)| {
            (
                Frontend::new(self.name_server, 53, is_udp),
                BTreeSet::from([server]),
            )
        };
        let mut wanted = Vec::from(self.dns_ports.map(dns));
        wanted.extend(self.resolve(frontends, frontends.all().map(|it| *it.0)));
        let (mut installed, limit) = (Installed::default(), self.transaction_limit());
        let mut transactions = installed.advance(wanted, limit);
        if let Some(monitor) = &self.monitor {
            let all = frontends.autoscaled.iter().map(|it| (*it, true));
            transactions.extend(installed.set_autoscaled(monitor.group, all, limit));
        }
        (installed, transactions)
    }

    /// Without root, this can take several transactions. A complete copy serves meanwhile, since a
    /// table refuses only what no other has translated.
    fn install_table(&mut self, frontends: &Frontends) -> Result<(), NetworkError> {
        let definition = virtual_ips::define(frontends.range, self.name_server);
        let (installed, contents) = self.build(frontends);
        let copy = (!self.router.is_host()).then_some(Kind::VirtualIpsCopy);
        if let Some(copy) = copy {
            self.site
                .open_table(copy)?
                .install(&definition, &contents)?;
        }
        self.installed = installed;
        self.table.install(&definition, &contents)?;
        keep_half_closed_connections();
        copy.map_or(Ok(()), |it| Table::delete(self.site.table(it)))
    }

    fn start_monitor(&mut self, frontends: &Frontends) {
        if frontends.autoscaled.is_empty() {
            self.monitor_failure = None;
            frontends.catalog.load().set_partial(false);
        } else if self.monitor.is_none() && self.monitor_failure.is_none() {
            match Monitor::start(&self.router, &self.site, &frontends.catalog) {
                Ok(monitor) => self.monitor = Some(monitor),
                Err(error) => self.stop_monitor(frontends, &error),
            }
        }
    }

    fn stop_monitor(&mut self, frontends: &Frontends, error: &dyn std::fmt::Display) {
        (self.monitor, self.monitor_failure) = (None, Some((error.to_string(), Instant::now())));
        frontends.catalog.load().set_partial(true);
    }

    /// Describes a virtual IP to the monitor, if its service is autoscaled.
    fn target(&self, frontends: &Frontends, address: Ipv4Addr) -> Option<Target> {
        let service = frontends.owners.get(frontends.autoscaled.get(&address)?)?;
        let paths = paths_of(
            &frontends.catalog.service(service)?.endpoints,
            &Ejections::default(),
        );
        let resolve = |it: &SocketAddrV4| self.host_ports.resolve(false, *it);
        let tcp = frontends.at(address).filter(|it| !it.is_udp);
        Some(Target {
            service: service.clone(),
            served: tcp
                .filter_map(|it| {
                    Some((it.address.port(), resolve(frontends.backends(it).first()?)))
                })
                .collect(),
            tasks: paths
                .iter()
                .map(|(at, it)| (resolve(at), it.task))
                .collect(),
        })
    }

    fn install_routes(&self, frontends: &Frontends) -> io::Result<()> {
        let (host, routes) = (Netlink::open()?, self.routes(frontends));
        for (to, hop) in &routes {
            host.replace_route(*to, self.site.metric(), *hop)
                .map_err(during("add a route"))?;
        }
        self.site
            .prune_routes(|to| routes.iter().any(|it| it.0 == to))
    }

    /// Returns whether one was missing.
    fn restore_routes(&self, frontends: &Frontends) -> io::Result<bool> {
        let (host, mut was_missing) = (Netlink::open()?, false);
        for (to, hop) in self.routes(frontends) {
            was_missing |= host.add_route(to, self.site.metric(), hop)?;
        }
        Ok(was_missing)
    }

    /// Returns the host ports whose mappings have changed.
    fn read_host_ports(&mut self) -> io::Result<BTreeSet<u16>> {
        let current = self
            .router
            .enter(HostPorts::read)?
            .map_err(during("read the port mappings"))?;
        Ok(std::mem::replace(&mut self.host_ports, current).difference(&self.host_ports))
    }

    /// Aborts the clients' sockets. One that waits for a reply sends nothing that could be reset.
    fn abort_clients(&self, mut flows: Vec<(SocketAddrV4, SocketAddrV4)>) -> io::Result<()> {
        let abort_local = |flows: &mut Vec<(SocketAddrV4, SocketAddrV4)>| {
            let mut local = BTreeSet::from_iter(flows.iter().map(|it| *it.0.ip()));
            local.retain(|it| is_local(*it));
            let mut own = flows.extract_if(.., |it| local.contains(it.0.ip()));
            own.try_for_each(|(client, dialed)| abort_socket(client, dialed))
        };
        self.router.enter(|| abort_local(&mut flows))??;
        let mut containers = ContainerNetwork::of(&self.site);
        while !flows.is_empty()
            && let Some(container) = containers.next()
        {
            container.enter(|| abort_local(&mut flows))?;
        }
        Ok(())
    }

    fn flush_udp(&self, frontends: &Frontends) {
        let is_stale = |address: SocketAddrV4, reached| {
            let is_virtual = frontends.range.is_some_and(|it| it.contains(address.ip()));
            (is_virtual || *address.ip() == self.name_server)
                && !self.installed.leads_to(
                    Frontend {
                        address,
                        is_udp: true,
                    },
                    reached,
                )
        };
        if let Err(error) = self.router.enter(|| delete_flows(true, is_stale)).flatten() {
            tracing::warn!(%error, "cannot delete stale UDP flows");
        }
    }
}

/// Leaves port 53 to the host's resolver and to tasks. It prefers a privileged port, which no other
/// user can take over while the rules outlive a crashed proxy.
fn bind_dns(address: Ipv4Addr) -> io::Result<(UdpSocket, TcpListener)> {
    let ports = (1000..1020).chain([0]);
    let all: Vec<SocketAddr> = ports.map(|it| (address, it).into()).collect();
    let (udp, tcp) = (UdpSocket::bind(&*all)?, TcpListener::bind(&*all)?);
    SockRef::from(&udp).set_recv_buffer_size(2 << 20)?;
    Ok((udp, tcp))
}

impl DataPlane for Nat {
    fn install(&mut self, frontends: &Frontends) -> io::Result<()> {
        self.router.enter(|| self.install_routes(frontends))??;
        self.read_host_ports()?;
        self.monitor_failure = None;
        self.start_monitor(frontends);
        let router = self.router.clone();
        let mut installed = router.enter(|| self.install_table(frontends))?;
        if let (Err(error), Some(_)) = (&installed, &self.monitor) {
            self.stop_monitor(frontends, error);
            installed = router.enter(|| self.install_table(frontends))?;
        }
        installed.map_err(io::Error::other)?;
        if let Some(monitor) = &self.monitor {
            let all = frontends.autoscaled.iter();
            monitor.replace(
                all.filter_map(|it| Some((*it, self.target(frontends, *it)?)))
                    .collect(),
            );
        }
        self.flush_at.get_or_insert(Instant::now() + UDP_GRACE);
        Ok(())
    }

    fn update(&mut self, frontends: &Frontends, mut changed: BTreeSet<Frontend>) -> io::Result<()> {
        if self.flush_at.take_if(|it| *it <= Instant::now()).is_some() {
            self.flush_udp(frontends);
        }
        if self.table.take_mapping_change() {
            let ports = self.read_host_ports()?;
            let is_remapped = |it: &SocketAddrV4| ports.contains(&it.port());
            let affected = frontends.all().filter(|it| it.1.iter().any(is_remapped));
            changed.extend(affected.map(|it| *it.0));
        }
        let (wanted, limit) = (
            self.resolve(frontends, changed.iter().copied()),
            self.transaction_limit(),
        );
        self.start_monitor(frontends);
        let (mut transactions, mut targets) = (Vec::new(), Vec::new());
        if let Some(monitor) = &self.monitor {
            let addresses = BTreeSet::from_iter(changed.iter().map(|it| *it.address.ip()));
            targets.extend(
                addresses
                    .into_iter()
                    .map(|it| (it, self.target(frontends, it))),
            );
            let flags = targets.iter().map(|it| (it.0, it.1.is_some()));
            transactions = self.installed.set_autoscaled(monitor.group, flags, limit);
        }
        transactions.extend(self.installed.advance(wanted, limit));
        for change in transactions.iter().filter(|it| !it.is_empty()) {
            self.router
                .enter(|| self.table.update(change))?
                .map_err(io::Error::other)?;
        }
        if let Some(monitor) = &self.monitor {
            monitor.update(targets);
        }
        if std::mem::take(&mut self.installed.strands_udp_flows) {
            self.flush_at.get_or_insert(Instant::now() + UDP_GRACE);
        }
        Ok(())
    }

    fn inspect(&mut self, frontends: &Frontends, is_periodic: bool) -> io::Result<Integrity> {
        if is_periodic && self.router.enter(|| self.restore_routes(frontends))?? {
            return Ok(Integrity::Changed);
        }
        if is_periodic
            && self
                .monitor_failure
                .as_ref()
                .is_some_and(|it| it.1.elapsed() > MONITOR_RETRY)
        {
            return Ok(Integrity::Unknown);
        }
        Ok(match self.table.integrity() {
            // Otherwise two agents could overflow each other's queue in a tight loop.
            Integrity::Unknown if !is_periodic => Integrity::Intact,
            integrity => integrity,
        })
    }

    fn attach(&mut self, _: &Frontends, task: &Attachment) -> io::Result<()> {
        match task {
            Attachment::Host => Ok(()),
            Attachment::Shared | Attachment::Rootless { .. } => Err(io::Error::other(
                "the proxy runs as root, but its agent does not",
            )),
        }
    }

    fn disconnect(&mut self, frontends: &Frontends, lost: Lost) {
        let is_stale = |dialed: SocketAddrV4, reached| {
            frontends.range.is_some_and(|it| it.contains(dialed.ip()))
                && lost.ends(Frontend::new(*dialed.ip(), dialed.port(), false), reached)
        };
        // A client that is still connecting repeats its SYN, which then reaches another backend.
        // The flows are deleted last, so that the resets also free the sockets of slirp4netns.
        let end = || {
            let flows = self.router.enter(|| find_flows(false, is_stale))??;
            self.abort_clients(flows.answered.clone())
                .and(flows.delete())
        };
        if let Err(error) = end() {
            tracing::warn!(%error, "cannot end the connections to a lost node");
        }
    }

    fn problem(&self) -> Option<String> {
        let (cause, _) = self.monitor_failure.as_ref()?;
        Some(format!(
            "virtual IPs cannot measure or wake autoscaled services: {cause}; load the Linux \
             modules nft_log, nfnetlink_log and nf_conntrack_netlink"
        ))
    }

    fn lingers_until(&self) -> Option<Instant> {
        self.flush_at
    }

    fn woken(&mut self) -> Wait<'_> {
        Box::pin(async {
            // Events that were read after an own transaction do not make the socket readable.
            if self.table.needs_attention() {
                return;
            }
            let flush = sleep_until(self.flush_at.unwrap_or_else(Instant::now));
            tokio::select! {
                Ok(mut ready) = self.events.readable() => ready.clear_ready(),
                () = flush, if self.flush_at.is_some() => {}
                // The runtime is shutting down.
                else => std::future::pending().await,
            }
        })
    }
}
