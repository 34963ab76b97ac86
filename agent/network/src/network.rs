//! The container network of one agent.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};

use crate::error::{NetworkError, during};
use crate::firewall::{self, HostPort, Table};
use crate::subnet::Subnet;
use crate::veth::{self, Sandbox};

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
    table: Table,
    /// Addresses rotate, so that stale connections rarely reach a new container.
    next: AtomicU32,
    desired: Mutex<Desired>,
    /// The ports in the table; `None` if it must be rebuilt. Held while `nft` runs.
    applied: Mutex<Option<BTreeSet<HostPort>>>,
}

#[derive(Debug, Default)]
struct Desired {
    /// With the owning task, since a successor can take a port before it is unpublished.
    ports: BTreeMap<HostPort, (u64, SocketAddrV4)>,
    changed: BTreeSet<HostPort>,
}

impl Desired {
    fn insert(&mut self, task: u64, published: Published) {
        for port in published.ports {
            let key = (if port.is_udp { "udp" } else { "tcp" }, port.host);
            let value = (task, SocketAddrV4::new(published.address, port.container));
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
        let id = crc32c::crc32c(owner.as_os_str().as_encoded_bytes());
        let name = format!("kelson_{id:08x}");
        Self {
            table: Table { name, host, subnet },
            next: AtomicU32::new(id),
            desired: Mutex::default(),
            applied: Mutex::default(),
        }
    }

    /// Creates a namespace that can reach whatever the host can, except the host's loopback.
    ///
    /// # Errors
    /// `nft` or a privilege is missing, or the subnet is full or overlaps a route.
    pub fn create(&self) -> Result<Sandbox, NetworkError> {
        let subnet = self.table.subnet;
        if lock(&self.applied).is_none() {
            let routes = fs::read_to_string("/proc/thread-self/net/route");
            if let Some(route) = subnet.overlap(&routes.map_err(during("read the routes"))?) {
                return Err(NetworkError::Overlap(subnet, route));
            }
            self.sync()?;
        }
        veth::create(subnet, || self.next.fetch_add(1, Ordering::Relaxed))
    }

    /// Maps the host ports of a task, which must already have claimed them.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn publish(&self, task: u64, published: Published) -> Result<(), NetworkError> {
        lock(&self.desired).insert(task, published);
        self.sync()
    }

    /// Removes the mappings of a task, if it has any.
    ///
    /// # Errors
    /// `nft` failed.
    pub fn unpublish(&self, task: u64) -> Result<(), NetworkError> {
        let mut desired = lock(&self.desired);
        let removed = desired.ports.extract_if(.., |_, (owner, _)| *owner == task);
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
        let (mut applied, mut desired) = (lock(&self.applied), lock(&self.desired));
        (*applied, *desired) = Default::default();
        if running.is_empty() {
            return firewall::apply(&self.table.delete());
        }
        for (task, published) in running {
            desired.insert(task, published);
        }
        drop((applied, desired));
        self.sync()
    }

    /// Rebuilds the table if it has been deleted, as a reload of the host's firewall does.
    ///
    /// # Errors
    /// `nft` failed; the next call tries again.
    pub fn repair(&self) -> Result<(), NetworkError> {
        let mut applied = lock(&self.applied);
        let is_intact = match *applied {
            Some(_) => firewall::apply(&self.table.probe()).is_ok(),
            None => lock(&self.desired).ports.is_empty(),
        };
        if is_intact {
            return Ok(());
        }
        tracing::warn!(
            table = self.table.name,
            "restoring a missing nftables table"
        );
        *applied = None;
        drop(applied);
        self.sync()
    }

    fn sync(&self) -> Result<(), NetworkError> {
        let mut applied = lock(&self.applied);
        if let Some(ports) = applied.as_mut() {
            match self.apply_changes(String::new(), ports) {
                Ok(()) => return Ok(()),
                Err(error) => tracing::warn!(%error, "rebuilding the nftables table"),
            }
        }
        *applied = None;
        let mut desired = lock(&self.desired);
        desired.changed = desired.ports.keys().copied().collect();
        drop(desired);
        let mut ports = BTreeSet::new();
        self.apply_changes(self.table.replace(), &mut ports)?;
        fs::write("/proc/sys/net/ipv4/ip_forward", "1").map_err(during("enable IP forwarding"))?;
        *applied = Some(ports);
        Ok(())
    }

    fn apply_changes(
        &self,
        mut script: String,
        applied: &mut BTreeSet<HostPort>,
    ) -> Result<(), NetworkError> {
        let mut desired = lock(&self.desired);
        for port in std::mem::take(&mut desired.changed) {
            if applied.remove(&port) {
                script += &self.table.unmap(port);
            }
            if let Some((_, target)) = desired.ports.get(&port) {
                script += &self.table.map(port, *target);
                applied.insert(port);
            }
        }
        drop(desired);
        if script.is_empty() {
            return Ok(());
        }
        firewall::apply(&script)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
