//! The desired backends of each virtual IP and port, derived from the catalog.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use kelson_agent_catalog::{Catalog, Entry, TaskNetwork, retain_best};
use kelson_model::discovery::{Endpoint, ScopedName};
use kelson_model::template::Protocol;

use super::paths::{Paths, any_port, backend, paths_of};

/// The port of a wildcard frontend and of its backends.
pub(crate) const ANY_PORT: u16 = 0;

/// What a client dials.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Frontend {
    pub(crate) address: SocketAddrV4,
    pub(crate) is_udp: bool,
}

impl Frontend {
    pub(crate) fn new(address: Ipv4Addr, port: u16, is_udp: bool) -> Self {
        let address = SocketAddrV4::new(address, port);
        Self { address, is_udp }
    }

    /// Whether it stands for all ports of its address that have no other frontend.
    pub(crate) fn is_wildcard(self) -> bool {
        self.address.port() == ANY_PORT
    }

    pub(crate) fn wildcard(address: Ipv4Addr) -> Self {
        Self::new(address, ANY_PORT, false)
    }
}

impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = if self.is_udp { "udp" } else { "tcp" };
        write!(f, "{}/{protocol}", self.address)
    }
}

/// Backends whose connections must end.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lost {
    /// Each with the frontends that are exempt.
    unreachable: BTreeMap<SocketAddrV4, Vec<Frontend>>,
    /// Former primaries, each with the virtual IP that it has lost.
    deposed: BTreeSet<(Ipv4Addr, SocketAddrV4)>,
}

impl Lost {
    pub(crate) fn is_empty(&self) -> bool {
        self.unreachable.is_empty() && self.deposed.is_empty()
    }

    pub(crate) fn ends(&self, frontend: Frontend, backend: SocketAddrV4) -> bool {
        let any = (
            Frontend::wildcard(*frontend.address.ip()),
            SocketAddrV4::new(*backend.ip(), ANY_PORT),
        );
        let is_exempt = |(frontend, backend): (Frontend, SocketAddrV4)| {
            Some(self.unreachable.get(&backend)?.contains(&frontend))
        };
        let verdicts = [(frontend, backend), any].map(is_exempt);
        verdicts.contains(&Some(false)) && !verdicts.contains(&Some(true))
            || [backend, any.1]
                .iter()
                .any(|it| self.deposed.contains(&(*frontend.address.ip(), *it)))
    }
}

/// The effect of a change of the catalog.
#[derive(Debug, Default)]
pub(crate) struct Delta {
    pub(crate) frontends: BTreeSet<Frontend>,
    /// The virtual IPs that the changed services had.
    pub(crate) before: Vec<Ipv4Addr>,
    /// Those that they have now.
    pub(crate) after: Vec<Ipv4Addr>,
    /// Whether a backend has just been found dead or deposed.
    pub(crate) has_died: bool,
}

/// The frontends that have a backend, or hold connections until they have one.
#[derive(Debug, Default)]
pub(crate) struct Frontends {
    /// Absent while it is unknown or unusable. There is no frontend outside it.
    pub(crate) range: Option<Ipv4Net>,
    pub(crate) catalog: Catalog,
    /// The service of each virtual IP.
    pub(crate) owners: BTreeMap<Ipv4Addr, ScopedName>,
    /// The virtual IPs of autoscaled services. A delta has the wildcard of each that has changed.
    pub(crate) autoscaled: BTreeSet<Ipv4Addr>,
    addresses: BTreeMap<ScopedName, Vec<Ipv4Addr>>,
    backends: BTreeMap<Frontend, Vec<SocketAddrV4>>,
    /// The backends of each virtual IP that names an elected primary, with their slot.
    primaries: BTreeMap<Ipv4Addr, (Vec<String>, Paths)>,
    with_ipv6: BTreeSet<Ipv4Addr>,
    /// The backends that are dead (`true`), or that the kernel does not know to be reachable.
    doubtful: BTreeMap<ScopedName, BTreeMap<SocketAddrV4, bool>>,
    /// Those of them whose service has changed since connections were last checked.
    pub(crate) lost: Lost,
}

impl Frontends {
    pub(crate) fn new(catalog: Catalog, range: Option<Ipv4Net>) -> Self {
        Self {
            range,
            catalog,
            ..Self::default()
        }
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (&Frontend, &Vec<SocketAddrV4>)> {
        self.backends.iter()
    }

    pub(crate) fn at(&self, address: Ipv4Addr) -> impl Iterator<Item = Frontend> {
        let ports = Frontend::new(address, 0, false)..=Frontend::new(address, u16::MAX, true);
        self.backends.range(ports).map(|it| *it.0)
    }

    pub(crate) fn backends(&self, frontend: Frontend) -> &[SocketAddrV4] {
        self.backends.get(&frontend).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn contains(&self, frontend: Frontend) -> bool {
        self.backends.contains_key(&frontend)
    }

    pub(crate) fn skips_ipv6(&self) -> bool {
        !self.with_ipv6.is_empty()
    }

    pub(crate) fn update(&mut self, names: BTreeSet<ScopedName>) -> Delta {
        let catalog = self.catalog.clone();
        let (mut delta, ejections) = (Delta::default(), catalog.ejections());
        let network = catalog.network();
        let mut primaries = BTreeMap::new();
        // Removals come first, since an address can pass to another service.
        for name in &names {
            for address in self.addresses.remove(name).unwrap_or_default() {
                delta.frontends.extend(self.at(address));
                delta.before.push(address);
                self.with_ipv6.remove(&address);
                self.owners.remove(&address);
                delta
                    .frontends
                    .extend(self.autoscaled.take(&address).map(Frontend::wildcard));
                primaries.extend(self.primaries.remove_entry(&address));
            }
        }
        for frontend in &delta.frontends {
            self.backends.remove(frontend);
        }
        for name in names {
            let doubted = self.doubtful.remove(&name).unwrap_or_default();
            self.lost
                .unreachable
                .extend(doubted.keys().map(|it| (*it, Vec::new())));
            let Some(entry) = catalog.service(&name) else {
                continue;
            };
            let paths = paths_of(&entry.endpoints, &ejections);
            self.track_reachability(&name, &paths);
            let is_ready = |it: &SocketAddrV4| paths.get(it).is_some_and(|path| path.is_eligible);
            let mut doubtful = self.doubtful.get(&name).into_iter().flatten();
            delta.has_died |=
                doubtful.any(|(it, is_dead)| *is_dead && doubted.get(it) != Some(&true));
            let mut addresses = Vec::from_iter(self.add(
                entry.service.virtual_ip,
                entry.ready(),
                &network,
                is_ready,
            ));
            for subset in &entry.subsets {
                let address = self.add(subset.virtual_ip, entry.members(subset), &network, |it| {
                    subset.includes_unready || subset.election.is_some() || is_ready(it)
                });
                let is_member = subset.includes_unready && subset.slots.len() == 1;
                if let Some(address) = address.filter(|_| is_member) {
                    self.add_host_ports(address, &paths);
                }
                if let Some(address) = address.filter(|_| subset.is_elected_primary()) {
                    if let Some((_, old)) =
                        primaries.remove(&address).filter(|it| it.0 != subset.slots)
                    {
                        self.lost
                            .deposed
                            .extend(old.keys().map(|it| (address, *it)));
                        delta.has_died = true;
                    }
                    let own = paths_of(&Vec::from_iter(entry.members(subset).cloned()), &ejections);
                    self.primaries.insert(address, (subset.slots.clone(), own));
                }
                addresses.extend(address);
            }
            for address in &addresses {
                self.owners.insert(*address, name.clone());
                if entry.service.autoscaled.is_some() {
                    self.add_autoscaled(*address, &entry);
                    delta.frontends.insert(Frontend::wildcard(*address));
                }
            }
            for frontend in Vec::from_iter(addresses.iter().flat_map(|it| self.at(*it))) {
                self.eject(frontend, &paths);
                delta.frontends.insert(frontend);
            }
            delta.after.extend(&addresses);
            self.addresses.insert(name, addresses);
        }
        delta
    }

    fn add_autoscaled(&mut self, address: Ipv4Addr, entry: &Entry) {
        self.autoscaled.insert(address);
        let autoscaled = entry
            .service
            .autoscaled
            .iter()
            .filter(|_| entry.service.virtual_ip == Some(address));
        for port in autoscaled
            .flat_map(|it| &it.ports)
            .filter_map(|it| it.service)
        {
            self.backends
                .entry(Frontend::new(address, port, false))
                .or_default();
        }
    }

    /// Removes a frontend's ejected backends. All but the dead keep their connections.
    fn eject(&mut self, frontend: Frontend, paths: &Paths) {
        let Some(backends) = self.backends.get_mut(&frontend) else {
            return;
        };
        let alive = backends
            .iter()
            .filter_map(|it| paths.get(it))
            .filter(|it| !it.is_dead());
        for address in alive.flat_map(|it| it.addresses()) {
            if let Some(exempt) = self.lost.unreachable.get_mut(&address) {
                exempt.push(frontend);
            }
        }
        retain_best(backends, |it| paths.get(it)?.ejection);
    }

    fn track_reachability(&mut self, name: &ScopedName, paths: &Paths) {
        for (backend, path) in paths {
            if path.is_reachable && !path.is_dead() {
                self.lost.unreachable.remove(backend);
            } else {
                self.lost.unreachable.insert(*backend, Vec::new());
                self.doubtful
                    .entry(name.clone())
                    .or_default()
                    .insert(*backend, path.is_dead());
            }
        }
    }

    /// Also serves each backend of `address` at its host port, unless that is a service port.
    /// Clustered programs often tell peers the port that they bound, and peers add the name.
    fn add_host_ports(&mut self, address: Ipv4Addr, paths: &Paths) {
        for frontend in Vec::from_iter(self.at(address)) {
            for backend in self.backends(frontend).to_vec() {
                let Some(host_port) = paths.get(&backend).and_then(|it| it.host_port) else {
                    continue;
                };
                let own = Frontend::new(address, host_port.port(), frontend.is_udp);
                self.backends.entry(own).or_insert_with(|| vec![backend]);
            }
        }
    }

    /// Returns the address if it is in the range.
    fn add<'a>(
        &mut self,
        address: Option<Ipv4Addr>,
        endpoints: impl Iterator<Item = &'a Endpoint>,
        network: &TaskNetwork,
        serves_any_port: impl Fn(&SocketAddrV4) -> bool,
    ) -> Option<Ipv4Addr> {
        let address = address.filter(|it| self.range.is_some_and(|range| range.contains(it)))?;
        let mut groups = BTreeSet::new();
        for endpoint in endpoints {
            groups.extend(
                network
                    .direct(endpoint)
                    .and_then(any_port)
                    .filter(&serves_any_port),
            );
            for port in &endpoint.ports {
                match port
                    .service_port
                    .zip(network.target(endpoint, port).map(backend))
                {
                    Some((number, Some(backend))) => {
                        let frontend =
                            Frontend::new(address, number, port.protocol == Protocol::Udp);
                        self.backends.entry(frontend).or_default().push(backend);
                    }
                    Some((_, None)) => self.with_ipv6.extend([address]),
                    None => {}
                }
            }
        }
        if !groups.is_empty() {
            self.backends
                .insert(Frontend::wildcard(address), Vec::from_iter(groups));
        }
        Some(address)
    }
}
