//! The container network of one agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::conntrack::delete_flows;
use crate::error::{NetworkError, during};
use crate::netlink::Veth;
use crate::netns::Netns;
use crate::nftables::rules::containers::{self, HostPort, Settings};
use crate::nftables::{Integrity, Kind, Table, TableId, Transaction, agent_id};
use crate::routes::{is_local, uplink_mtu};
use crate::subnet::Subnet;
use crate::sysctl::{enable_forwarding, keep_half_closed_connections};
use crate::veth::{PROCESS_GROUP, Pair, Sandbox};

/// Of WireGuard, which exceeds that of VXLAN. Running containers thus fit either tunnel.
const TUNNEL_OVERHEAD: u32 = 60;
/// slirp4netns ends each connection and opens its own, so the uplink does not limit its packets.
pub const ROOTLESS_MTU: u32 = 65_520;
/// Without root, `nft` cannot send more than about 200 kB at once. A transaction ends after this
/// many ports, each of which has up to three elements.
const ROOTLESS_PORTS: usize = 500;

/// Who can connect to a host port.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PortScope {
    /// Anyone who reaches the node.
    #[default]
    Node,
    /// The cluster's nodes and tasks.
    Cluster,
    /// The same, and the node's programs at `127.0.0.1`.
    Loopback,
}

impl PortScope {
    /// Returns whether hosts outside the cluster are accepted.
    #[must_use]
    pub fn is_public(&self) -> bool {
        *self == Self::Node
    }
}

/// A port of the host that leads to a port of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PortMapping {
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// The port that peers dial.
    pub host: u16,
    /// The port that the container binds.
    pub container: u16,
    /// Who is accepted.
    #[serde(default, skip_serializing_if = "PortScope::is_public")]
    pub scope: PortScope,
}

/// The published ports of one task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Published {
    /// The address of its [`Sandbox`].
    pub address: Ipv4Addr,
    /// Its ports.
    pub ports: Vec<PortMapping>,
}

/// Creates namespaces and publishes ports. Its methods block.
///
/// *Guarantees*: concurrent changes share one run of `nft`. After a failed change, the table is
/// rebuilt from the desired mappings.
#[derive(Debug)]
pub struct Network {
    settings: Settings,
    data_dir: PathBuf,
    id: u32,
    router: Netns,
    /// Addresses rotate, so that stale connections rarely reach a new container.
    next: AtomicU32,
    desired: Mutex<Desired>,
    /// `None` until the table is needed. Held while `nft` runs.
    applied: Mutex<Option<Applied>>,
    /// Whether a foreign change has been found and not reported yet.
    has_drifted: AtomicBool,
}

#[derive(Debug)]
struct Applied {
    table: Table,
    /// `None` if the table must be rebuilt.
    ports: Option<BTreeMap<HostPort, PortScope>>,
    /// Where they are published; `None` for all local addresses.
    addresses: Option<Vec<Ipv4Addr>>,
}

#[derive(Debug, Default)]
struct Desired {
    /// With the owning task, since a successor can take a port before it is unpublished.
    ports: BTreeMap<HostPort, (u64, SocketAddrV4, PortScope)>,
    changed: BTreeSet<HostPort>,
}

impl Desired {
    fn insert(&mut self, task: u64, published: Published) {
        for port in published.ports {
            let key = (if port.is_udp { "udp" } else { "tcp" }, port.host);
            let value = (
                task,
                SocketAddrV4::new(published.address, port.container),
                port.scope,
            );
            if self.ports.insert(key, value) != Some(value) {
                self.changed.insert(key);
            }
        }
    }
}

impl Network {
    /// Changes nothing on the host yet. `owner` is the agent's data directory, which names its
    /// table. Ports are published on `host`, or on all addresses if that is not a local one.
    #[must_use]
    pub fn new(owner: &Path, host: Option<Ipv4Addr>, subnet: Subnet) -> Self {
        let id = agent_id(owner);
        Self {
            data_dir: owner.to_owned(),
            settings: Settings {
                host,
                subnet,
                is_rootless: false,
            },
            id,
            router: Netns::default(),
            next: AtomicU32::new(id),
            desired: Mutex::default(),
            applied: Mutex::default(),
            has_drifted: AtomicBool::new(false),
        }
    }

    /// Puts the veth pairs, routes and rules into another namespace than the host's.
    #[must_use]
    pub fn within(mut self, router: Netns) -> Self {
        (self.settings.is_rootless, self.router) = (!router.is_host(), router);
        self
    }

    /// Creates a connected namespace with an address of the subnet.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub fn create(&self) -> Result<Sandbox, NetworkError> {
        self.create_at(None)
    }

    /// Creates a connected namespace.
    ///
    /// # Errors
    /// As for [`Self::connect`].
    pub fn create_at(&self, address: Option<Ipv4Addr>) -> Result<Sandbox, NetworkError> {
        let failed = during("create a network namespace");
        let task = Netns::create().map_err(&failed)?;
        Ok(Sandbox {
            address: self.connect(&task, address, false)?,
            namespace: task
                .descriptor()
                .and_then(|it| it.try_clone())
                .map_err(failed)?,
        })
    }

    /// Lets a namespace reach whatever the host can. Only a process also reaches the host's
    /// loopback. Returns its address: the assigned one, which it takes from any earlier namespace
    /// of this agent, or else one of the subnet.
    ///
    /// # Errors
    /// `nft` or a privilege is missing, another agent has the address, or the subnet is full or
    /// overlaps a route.
    pub fn connect(
        &self,
        task: &Netns,
        assigned: Option<Ipv4Addr>,
        is_process: bool,
    ) -> Result<Ipv4Addr, NetworkError> {
        let subnet = self.settings.subnet;
        if self
            .applied
            .lock()
            .as_ref()
            .is_none_or(|it| it.ports.is_none())
        {
            if let Some(route) = self
                .router
                .run(|| subnet.overlap().map_err(during("read the routes")))?
            {
                return Err(NetworkError::Overlap(subnet, route));
            }
            self.sync()?;
        }
        let [a, b, c, d] = self.id.to_be_bytes();
        let settings = Veth {
            mac: [0x02, 0x6b, a, b, c, d],
            group: if is_process { PROCESS_GROUP } else { 0 },
            mtu: self.mtu()?,
        };
        let pair = Pair::new(&self.router, task, settings)?;
        let address = match assigned {
            Some(address) => {
                pair.reclaim(address)?;
                pair.try_add(address)?
                    .then_some(address)
                    .ok_or(NetworkError::address_in_use(address))?
            }
            None => self.add_in_subnet(&pair)?,
        };
        pair.configure(address, subnet.gateway())
            .map_err(during("configure a veth pair"))?;
        Ok(address)
    }

    fn add_in_subnet(&self, pair: &Pair) -> Result<Ipv4Addr, NetworkError> {
        let subnet = self.settings.subnet;
        for _ in 0..subnet.capacity() {
            let address = subnet.address(self.next.fetch_add(1, Ordering::Relaxed));
            if pair.try_add(address)? {
                return Ok(address);
            }
        }
        Err(NetworkError::Exhausted(subnet))
    }

    fn mtu(&self) -> Result<u32, NetworkError> {
        if self.settings.is_rootless {
            return Ok(ROOTLESS_MTU);
        }
        let uplink = uplink_mtu(self.settings.host).map_err(during("read the uplink's MTU"))?;
        Ok(uplink.saturating_sub(TUNNEL_OVERHEAD))
    }

    /// Maps the host ports of a task, which must already have claimed them.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn publish(&self, task: u64, published: Published) -> Result<(), NetworkError> {
        self.desired.lock().insert(task, published);
        self.sync()
    }

    /// Removes the mappings of a task, if it has any.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn unpublish(&self, task: u64) -> Result<(), NetworkError> {
        let mut desired = self.desired.lock();
        let removed = desired
            .ports
            .extract_if(.., |_, (owner, ..)| *owner == task);
        let removed: Vec<HostPort> = removed.map(|(port, _)| port).collect();
        if removed.is_empty() {
            return Ok(());
        }
        desired.changed.extend(removed);
        drop(desired);
        self.sync()
    }

    /// Atomically replaces all mappings with those of the running containers, including containers
    /// without ports. If there is none, it deletes the table.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn restore(&self, running: BTreeMap<u64, Published>) -> Result<(), NetworkError> {
        let (mut applied, mut desired) = (self.applied.lock(), self.desired.lock());
        (*applied, *desired) = Default::default();
        if running.is_empty() {
            return self.router.run(|| Table::delete(self.table_id()));
        }
        for (task, published) in running {
            desired.insert(task, published);
        }
        drop((applied, desired));
        self.sync()
    }

    /// Rebuilds the table if another program has changed it, as a reload of the host's firewall
    /// does, and enables IP forwarding again. Returns whether such a change has been reverted since
    /// the last call.
    ///
    /// # Errors
    /// `nft` failed; the next call tries again.
    pub fn repair(&self) -> Result<bool, NetworkError> {
        let is_installed = self.applied.lock().is_some();
        let has_ports = !self.desired.lock().ports.is_empty();
        if is_installed || has_ports || self.has_drifted.load(Ordering::Relaxed) {
            self.sync()?;
        }
        if is_installed && self.router.run(enable_forwarding)? {
            tracing::warn!("enabled IP forwarding again");
            self.has_drifted.store(true, Ordering::Relaxed);
        }
        Ok(self.has_drifted.swap(false, Ordering::Relaxed))
    }

    fn table_id(&self) -> TableId {
        TableId::new(Kind::Containers, self.id)
    }

    fn sync(&self) -> Result<(), NetworkError> {
        let mut applied = self.applied.lock();
        let Applied {
            table,
            ports,
            addresses,
        } = match &mut *applied {
            Some(applied) => applied,
            none => none.insert(Applied {
                table: self
                    .router
                    .run(|| Table::open(self.table_id(), &self.data_dir))?,
                ports: None,
                addresses: None,
            }),
        };
        if let Some(ports) = ports {
            match table.check() {
                Integrity::Intact => {
                    let update =
                        |all: &[Transaction]| all.iter().try_for_each(|it| table.update(it));
                    let updated = || self.apply_changes(ports, addresses.as_deref(), update);
                    match self.router.run(updated) {
                        Ok(()) => return Ok(()),
                        Err(error) => tracing::warn!(%error, "rebuilding the nftables table"),
                    }
                }
                Integrity::Unknown => {}
                Integrity::Changed => self.has_drifted.store(true, Ordering::Relaxed),
            }
        }
        (*ports, *addresses) = (None, self.settings.addresses());
        *ports = Some(
            self.router
                .run(|| self.rebuild(table, addresses.as_deref()))?,
        );
        Ok(())
    }

    fn rebuild(
        &self,
        table: &mut Table,
        addresses: Option<&[Ipv4Addr]>,
    ) -> Result<BTreeMap<HostPort, PortScope>, NetworkError> {
        let mut desired = self.desired.lock();
        let all: Vec<_> = desired.ports.keys().copied().collect();
        desired.changed.extend(all);
        drop(desired);
        let mut ports = BTreeMap::new();
        self.apply_changes(&mut ports, addresses, |all| {
            table.install(&self.settings.define(addresses), all)
        })?;
        keep_half_closed_connections();
        enable_forwarding()?;
        Ok(ports)
    }

    fn apply_changes(
        &self,
        applied: &mut BTreeMap<HostPort, PortScope>,
        addresses: Option<&[Ipv4Addr]>,
        run: impl FnOnce(&[Transaction]) -> Result<(), NetworkError>,
    ) -> Result<(), NetworkError> {
        let (mut transactions, mut udp) = (Vec::new(), BTreeMap::new());
        let mut desired = self.desired.lock();
        let changed = Vec::from_iter(std::mem::take(&mut desired.changed));
        let limit = match self.settings.is_rootless {
            true => ROOTLESS_PORTS,
            false => usize::MAX,
        };
        for part in changed.chunks(limit) {
            let mut change = Transaction::default();
            for &port in part {
                let (old, new) = (applied.remove(&port), desired.ports.get(&port).copied());
                if let Some(scope) = old {
                    containers::unmap(&mut change, port, scope);
                }
                if let Some((_, target, scope)) = new {
                    containers::map(&mut change, port, target, scope);
                    applied.insert(port, scope);
                }
                if let ("udp", number) = port {
                    let on_loopback =
                        [old, new.map(|it| it.2)].contains(&Some(PortScope::Loopback));
                    udp.insert(number, (new.map(|it| it.1), on_loopback));
                }
            }
            transactions.push(change);
        }
        drop(desired);
        run(&transactions)?;
        let is_stale = |dialed: SocketAddrV4, reached| {
            let is_published =
                || addresses.map_or_else(|| is_local(*dialed.ip()), |it| it.contains(dialed.ip()));
            udp.get(&dialed.port())
                .is_some_and(|(target, on_loopback)| {
                    target.unwrap_or(dialed) != reached
                        && (*on_loopback && dialed.ip().is_loopback() || is_published())
                })
        };
        if !udp.is_empty()
            && let Err(error) = delete_flows(true, is_stale)
        {
            tracing::warn!(%error, "cannot delete stale UDP flows");
        }
        Ok(())
    }
}
