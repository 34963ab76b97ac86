//! What one agent owns on its host, and the record of it in `vip/state.json`.
//!
//! Names and route metrics derive from the data directory, so several agents can share a host.

use std::fs::{self, File};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use ipnet::Ipv4Net;
use kelson_agent_network::nftables::rules::virtual_ips::NAME_SERVERS;
use kelson_agent_network::nftables::{Kind, Table, TableId};
use kelson_agent_network::{HostRoute, Netlink, NetworkError, agent_id};
use rustix::process::geteuid;
use serde::{Deserialize, Serialize};

/// The top byte of a route's metric, which marks the routes of all agents.
const METRIC_TAG: u32 = 0x4b;

/// Exists from the first need until [`remove`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Record {
    /// The address in the `resolv.conf` of running tasks.
    pub(crate) name_server: Ipv4Addr,
    pub(crate) range: Option<(Ipv4Addr, u8)>,
    /// Grows with each completed installation, which tells a predecessor that it can stop.
    pub(crate) installations: u64,
    pub(crate) repairs: u64,
}

impl Record {
    pub(crate) fn range(&self) -> Option<Ipv4Net> {
        self.range.and_then(network)
    }
}

pub(crate) fn network((address, length): (Ipv4Addr, u8)) -> Option<Ipv4Net> {
    Some(Ipv4Net::new(address, length).ok()?.trunc())
}

#[derive(Debug, Clone)]
pub(crate) struct Site {
    data_dir: PathBuf,
    id: u32,
}

impl Site {
    pub(crate) fn new(data_dir: &Path) -> Self {
        let data_dir = data_dir.canonicalize().unwrap_or_else(|_| data_dir.into());
        let id = agent_id(&data_dir);
        Self { data_dir, id }
    }

    pub(crate) fn table(&self, kind: Kind) -> TableId {
        TableId::new(kind, self.id)
    }

    pub(crate) fn open_table(&self, kind: Kind) -> Result<Table, NetworkError> {
        Table::open(self.table(kind), &self.data_dir)
    }

    /// The interface that leads to the relay.
    pub(crate) fn link(&self) -> String {
        format!("kelsonv{:08x}", self.id)
    }

    /// Keeps the log groups of a host's agents apart.
    pub(crate) fn log_seed(&self) -> u16 {
        self.id as u16
    }

    pub(crate) fn metric(&self) -> u32 {
        (METRIC_TAG << 24) | (self.id & 0x007f_ffff)
    }

    /// For routes that apply only when no agent's regular route does.
    pub(crate) fn fallback_metric(&self) -> u32 {
        self.metric() | 0x0080_0000
    }

    pub(crate) fn tasks(&self) -> PathBuf {
        self.data_dir.join("tasks")
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.data_dir.join("vip").join(name)
    }

    pub(crate) fn open_lock(&self) -> io::Result<File> {
        fs::create_dir_all(self.file(""))?;
        File::create(self.file("lock"))
    }

    pub(crate) fn has_record(&self) -> bool {
        self.file("state.json").exists()
    }

    pub(crate) fn load(&self) -> io::Result<Record> {
        Ok(serde_json::from_slice(&fs::read(self.file("state.json"))?)?)
    }

    pub(crate) fn save(&self, record: &Record) -> io::Result<()> {
        let (path, mode) = (self.file("state.json"), kelson_atomic_file::Mode::Private);
        kelson_atomic_file::replace(&path, &serde_json::to_vec(record)?, mode)
    }

    /// Picks a name server address that neither another agent nor a tunnel uses.
    pub(crate) fn new_record(&self) -> io::Result<Record> {
        let mut taken = HostRoute::overlapping(NAME_SERVERS)?;
        taken.retain(|it| !self.owns(it) && !it.destination.contains(&NAME_SERVERS));
        let (first, mask) = (
            NAME_SERVERS.addr().to_bits(),
            NAME_SERVERS.hostmask().to_bits(),
        );
        let name_server = (0..=mask)
            .map(|step| Ipv4Addr::from_bits(first | (self.id.wrapping_add(step) & mask)))
            .find(|address| !taken.iter().any(|it| it.destination.contains(address)))
            .ok_or_else(|| io::Error::other(format!("{NAME_SERVERS} has no free address")))?;
        Ok(Record {
            name_server,
            range: None,
            installations: 0,
            repairs: 0,
        })
    }

    /// Deletes the rules, the routes and the record, also if the data directory is gone.
    pub(crate) fn clear(&self) -> io::Result<()> {
        if geteuid().is_root() {
            Netlink::open()?.delete_link(&self.link())?;
            self.prune_routes(|_| false)?;
            if kelson_agent_network::check().is_ok() {
                Table::delete(self.table(Kind::VirtualIps)).map_err(io::Error::other)?;
            }
        }
        match fs::remove_file(self.file("state.json")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    fn owns(&self, route: &HostRoute) -> bool {
        [self.metric(), self.fallback_metric()].contains(&route.metric)
    }

    /// Deletes this agent's routes on the host, except those to keep.
    pub(crate) fn prune_routes(&self, keep: impl Fn(Ipv4Net) -> bool) -> io::Result<()> {
        let host = Netlink::open()?;
        HostRoute::overlapping(Ipv4Net::default())?
            .iter()
            .filter(|it| self.owns(it) && !keep(it.destination))
            .try_for_each(|it| host.delete_route(it.destination, it.metric))
    }
}

/// Finds a route of the host whose destinations the range would shadow.
pub(crate) fn clash(range: Ipv4Net) -> io::Result<Option<Ipv4Net>> {
    let mut routes = HostRoute::overlapping(range)?.into_iter();
    Ok(routes
        .find(|it| it.metric >> 24 != METRIC_TAG)
        .map(|it| it.destination))
}

/// Returns how often the proxies of an agent have reverted a change of their rules or routes.
#[must_use]
pub fn repairs(data_dir: &Path) -> u64 {
    Site::new(data_dir).load().map_or(0, |it| it.repairs)
}

/// Deletes the rules and routes of an agent whose proxy has exited, if it has any. Blocks.
///
/// # Errors
/// `nft` or a system call failed. A later call tries again.
pub fn remove(data_dir: &Path) -> io::Result<()> {
    let site = Site::new(data_dir);
    if !site.has_record() {
        return Ok(());
    }
    site.clear()
}
