//! The loop that probes nodes, and ejects their failing ports in the catalog.
//!
//! *Flow*: every [`INTERVAL`], the sample of peers and up to [`MAX_HOSTS`] nodes with endpoints
//! each get a round. If there are more, those that local clients use take turns.
//!
//! *Guarantees*: the rate of probes does not grow with the cluster, and a node has at most one
//! round in flight.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use kelson_agent_catalog::{Catalog, Ejection, Entry};
use kelson_model::discovery::{Endpoint, Peers, Reachability, ScopedName, Subset};
use kelson_model::node_health::ProbeReport;
use kelson_model::object::Namespace;
use kelson_model::template::Protocol;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::handshake::{Answer, probe, socket_for};
use super::host::{Host, Port};

const INTERVAL: Duration = Duration::from_millis(500);
const MAX_HOSTS: usize = 64;
/// How long a selection among more than [`MAX_HOSTS`] nodes is used.
const SELECTION_TTL: Duration = Duration::from_secs(5);
/// How long a failure lasts before the kernel is told. By then, a lost node's lease has expired.
const REPORT_AFTER: Duration = Duration::from_secs(10);
/// The same for a closed port behind a Route, whose health must change within the default
/// `minHealthyTime`. The port's own node is as quick, or the leader would suspect a firewall.
const REPORT_CLOSED_AFTER: Duration = Duration::from_millis(1500);

type Round = (IpAddr, io::Result<Vec<(u16, Answer)>>);

/// What the probes say about this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// What the kernel is told.
    pub report: Option<ProbeReport>,
    /// Since when no other node answers, if at least two should.
    pub cut_off_since: Option<Instant>,
    /// A port of another node that answers.
    pub remote_port: Option<SocketAddr>,
}

/// Probes the endpoints of a catalog and a sample of peers.
pub struct Prober {
    catalog: Catalog,
    own: Option<IpAddr>,
    hosts: BTreeMap<IpAddr, Host>,
    services: BTreeMap<ScopedName, Vec<SocketAddr>>,
    subsets: BTreeMap<ScopedName, Vec<Subset>>,
    /// When an endpoint last left a service, or a subset changed.
    removals: BTreeMap<Namespace, Instant>,
    routed: BTreeSet<ScopedName>,
    peers: BTreeSet<IpAddr>,
    /// The nodes that take turns, the next one first.
    selected: VecDeque<IpAddr>,
    selected_until: Instant,
    rounds: JoinSet<Round>,
    has_local_error: bool,
}

impl Prober {
    /// `own` is the agent's address, which behind NAT is not a local one.
    pub fn new(catalog: Catalog, own: Option<IpAddr>) -> Self {
        Self {
            catalog,
            own,
            hosts: BTreeMap::new(),
            services: BTreeMap::new(),
            subsets: BTreeMap::new(),
            removals: BTreeMap::new(),
            routed: BTreeSet::new(),
            peers: BTreeSet::new(),
            selected: VecDeque::new(),
            selected_until: Instant::now(),
            rounds: JoinSet::new(),
            has_local_error: false,
        }
    }

    /// Runs until it is dropped. While `is_blocked` holds, this node's endpoints are a last resort.
    pub async fn run(
        mut self,
        peers: watch::Receiver<Peers>,
        is_blocked: watch::Receiver<bool>,
        findings: watch::Sender<Findings>,
    ) {
        let (mut changes, mut ticks) = (self.catalog.watch(), interval(INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_news = tokio::select! {
                changed = changes.next() => {
                    if !changed.routes.is_empty() {
                        self.routed = self.catalog.routed();
                    }
                    changed.services.into_iter().for_each(|it| self.track(it));
                    false
                }
                Some(Ok(round)) = self.rounds.join_next() => self.end_round(round),
                _ = ticks.tick() => {
                    self.select(&peers.borrow().nodes);
                    self.begin_rounds(*is_blocked.borrow());
                    true
                }
            };
            if is_news {
                let new = self.findings();
                findings.send_if_modified(|it| std::mem::replace(it, new) != *it);
            }
        }
    }

    fn host(&mut self, address: IpAddr) -> &mut Host {
        self.hosts
            .entry(address)
            .or_insert_with(|| Host::new(address, self.own))
    }

    /// Replaces the ports of a service. A port keeps its results while its task stays ready.
    fn track(&mut self, name: ScopedName) {
        let mut old = BTreeMap::new();
        for target in self.services.remove(&name).unwrap_or_default() {
            let ports = &mut self.host(target.ip()).ports;
            if ports
                .get(&target.port())
                .is_some_and(|it| *it.service == name)
            {
                old.extend(ports.remove(&target.port()).map(|it| (target, it)));
            }
        }
        let (entry, service, mut targets) = (
            self.catalog.service(&name),
            Arc::new(name.clone()),
            Vec::new(),
        );
        let (presumed, others): (Vec<_>, Vec<_>) = entry
            .iter()
            .flat_map(|it| it.ready())
            .partition(|it| it.reachability == Reachability::Presumed);
        for endpoint in entry.iter().flat_map(|it| &it.endpoints) {
            let has_alternative = entry
                .as_ref()
                .is_some_and(|it| has_alternative(it, endpoint));
            // A UDP port shares the fate of the TCP port with its number.
            let has_tcp = |number| {
                endpoint
                    .ports
                    .iter()
                    .any(|it| it.host_port == number && it.protocol == Protocol::Tcp)
            };
            for port in endpoint
                .ports
                .iter()
                .filter(|it| it.protocol == Protocol::Tcp || !has_tcp(it.host_port))
            {
                let target = endpoint.target(port);
                let is_probed = endpoint.is_eligible() && port.protocol == Protocol::Tcp;
                let known = old
                    .remove(&target)
                    .filter(|it| is_probed && it.task == endpoint.task);
                let is_outdated = known.as_ref().is_some_and(|it| it.is_outdated);
                let (failure, last_round) =
                    known.map_or((None, 0), |it| (it.failure, it.last_round));
                let host = self.host(target.ip());
                host.probe_port = endpoint.probe_port.or(host.probe_port);
                host.ports.insert(
                    target.port(),
                    Port {
                        service: Arc::clone(&service),
                        task: endpoint.task,
                        is_probed,
                        reachability: endpoint.reachability,
                        is_dispensable: endpoint.reachability == Reachability::Presumed
                            && presumed.len() < others.len(),
                        is_outdated,
                        has_alternative,
                        failure,
                        last_round,
                    },
                );
                targets.push(target);
            }
        }
        let subsets = entry
            .as_ref()
            .map(|it| it.subsets.clone())
            .filter(|it| !it.is_empty());
        let before = self.subsets.remove(&name);
        if !old.is_empty() || before.is_some() && before != subsets {
            self.removals.insert(name.namespace.clone(), Instant::now());
        }
        self.subsets.extend(subsets.map(|it| (name.clone(), it)));
        self.catalog
            .set_ejections(old.into_keys().map(|it| (&name, it, None)));
        let current = targets.iter().filter_map(|it| {
            let host = self.hosts.get(&it.ip())?;
            Some((&name, *it, host.ejection(host.ports.get(&it.port())?)))
        });
        self.catalog.set_ejections(current);
        if !targets.is_empty() {
            self.services.insert(name, targets);
        }
    }

    fn select(&mut self, peers: &[SocketAddr]) {
        self.peers = peers.iter().map(SocketAddr::ip).collect();
        for peer in peers {
            self.host(peer.ip()).probe_port = Some(peer.port());
        }
        if self.hosts.len() > MAX_HOSTS && Instant::now() < self.selected_until {
            return;
        }
        self.hosts
            .retain(|address, it| !it.ports.is_empty() || self.peers.contains(address));
        let is_small = self.hosts.len() <= MAX_HOSTS;
        let needed = self
            .hosts
            .iter()
            .filter(|(_, it)| is_small || it.is_local || it.is_suspect());
        let mut selected: BTreeSet<IpAddr> = needed.map(|it| *it.0).collect();
        if !is_small {
            for name in self.catalog.subscribed().iter().chain(&self.routed) {
                selected.extend(
                    self.services
                        .get(name)
                        .into_iter()
                        .flatten()
                        .map(SocketAddr::ip),
                );
            }
        }
        self.selected.retain(|it| selected.remove(it));
        self.selected.extend(selected);
        self.selected_until = Instant::now() + SELECTION_TTL;
    }

    fn begin_rounds(&mut self, is_blocked: bool) {
        let count = self.selected.len().min(MAX_HOSTS);
        for &address in self.selected.iter().take(count).chain(&self.peers) {
            let Some(host) = self.hosts.get_mut(&address).filter(|it| !it.is_in_flight) else {
                continue;
            };
            host.is_in_flight = true;
            host.check_outdated(&self.removals, Instant::now());
            host.is_blocked = is_blocked && host.is_local;
            let probes = host.begin_round().into_iter().map(move |port| async move {
                io::Result::Ok((port, probe((address, port).into(), socket_for).await?))
            });
            let answers = try_join_all(probes);
            self.rounds.spawn(async move { (address, answers.await) });
        }
        self.selected.rotate_left(count);
    }

    /// Returns whether the node has fallen silent or answers again.
    fn end_round(&mut self, (address, answers): Round) -> bool {
        let Some(host) = self.hosts.get_mut(&address) else {
            return false;
        };
        let (was_silent, has_warned) = (host.silent_since.is_some(), self.has_local_error);
        (host.is_in_flight, self.has_local_error) = (false, answers.is_err());
        match answers {
            Ok(answers) => host.end_round(&answers, Instant::now()),
            Err(_) if has_warned => {}
            Err(error) => tracing::warn!(%address, %error, "cannot send probes; will retry"),
        }
        let before = self.catalog.ejections();
        let changed = Vec::from_iter(
            host.ejections(address)
                .filter(|it| before.get(it.1) != it.2),
        );
        drop(before);
        for (service, port, ejection) in &changed {
            match ejection {
                Some(cause) => tracing::warn!(%service, %port, ?cause, "ejecting an endpoint"),
                None => tracing::info!(%service, %port, "an endpoint answers again"),
            }
        }
        self.catalog.set_ejections(changed);
        was_silent != host.silent_since.is_some()
    }

    fn findings(&self) -> Findings {
        let probed = BTreeSet::from_iter(self.selected.iter().chain(&self.peers));
        let hosts = probed
            .iter()
            .filter_map(|it| Some((**it, self.hosts.get(it)?)));
        let remote = hosts.clone().filter(|(_, it)| !it.is_local);
        let answering = remote.clone().filter(|(_, it)| it.answers());
        // An open port is preferred, since a firewall's rejection looks like a closed one.
        let open = answering.clone().find_map(|(address, host)| {
            let (port, _) = host
                .ports
                .iter()
                .find(|(_, it)| it.last_round > 0 && it.failure.is_none())?;
            Some(SocketAddr::new(address, *port))
        });
        let closed = answering
            .clone()
            .find_map(|(address, it)| Some(SocketAddr::new(address, it.probe_port?)));
        let reaches_peers = answering.count() > 0;
        let expected = remote.filter(|(address, it)| {
            it.is_lost() && it.should_answer() || self.peers.contains(address)
        });
        let silent = Vec::from_iter(expected.filter_map(|(_, it)| it.silent_since));
        let cut_off_since = silent
            .iter()
            .max()
            .copied()
            .filter(|_| !reaches_peers && silent.len() >= 2);
        Findings {
            report: self.report(hosts, reaches_peers),
            cut_off_since,
            remote_port: open.or(closed),
        }
    }

    /// Leaves out what other nodes are assigned to report, so a failure costs few log entries.
    fn report<'a>(
        &self,
        hosts: impl Iterator<Item = (IpAddr, &'a Host)>,
        reaches_peers: bool,
    ) -> Option<ProbeReport> {
        let (mut report, mut failed) = (
            ProbeReport {
                reaches_peers,
                ..ProbeReport::default()
            },
            Vec::new(),
        );
        let is_lasting = |since: Instant| since.elapsed() >= REPORT_AFTER;
        for (address, host) in hosts {
            let is_assigned =
                self.peers.contains(&address) || host.is_local && !self.peers.is_empty();
            let is_reported = |port: &Port| is_assigned || self.routed.contains(&port.service);
            if host.silent_since.is_some_and(is_lasting) {
                report.silent_hosts.extend(
                    (is_assigned || host.ports.values().any(is_reported)).then_some(address),
                );
                continue;
            }
            failed.extend(host.ports.iter().filter_map(|(number, port)| {
                let (how, since) = port.failure.filter(|_| is_reported(port))?;
                let is_due = is_lasting(since)
                    || how == Ejection::Refusing
                        && since.elapsed() >= REPORT_CLOSED_AFTER
                        && (host.is_local || self.routed.contains(&port.service));
                is_due.then_some((!host.is_local, how, (address, *number)))
            }));
        }
        // Outside the tunnel, network policy refuses this node, which is no fault of the other one.
        let protected = std::cell::LazyCell::new(|| self.catalog.protected_ports());
        failed.retain(|(is_remote, how, port)| {
            !(*is_remote && *how == Ejection::Refusing && protected.contains(port))
        });
        failed.sort_unstable();
        let are_own_listed = failed
            .get(ProbeReport::MAX_ITEMS)
            .is_none_or(|(is_remote, ..)| *is_remote);
        report.covers_own_ports = are_own_listed && self.catalog.is_complete();
        report
            .failed_ports
            .extend(failed.iter().take(ProbeReport::MAX_ITEMS).map(|it| it.2));
        report.silent_hosts.truncate(ProbeReport::MAX_ITEMS);
        let is_empty = self.peers.is_empty() && failed.is_empty() && report.silent_hosts.is_empty();
        (!is_empty).then_some(report)
    }
}

/// Whether a service has an endpoint on another node, and this one is not a primary or the like.
fn has_alternative(entry: &Entry, endpoint: &Endpoint) -> bool {
    let is_sole = |it: &Subset| !it.includes_unready && it.slots == [endpoint.slot.as_str()];
    entry.ready().any(|it| it.address != endpoint.address) && !entry.subsets.iter().any(is_sole)
}
