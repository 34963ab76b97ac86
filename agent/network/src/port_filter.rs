//! Closes the ports that tasks bind in the host's network to hosts outside the cluster.
//!
//! A table outlives its agent, for the sake of running tasks. If the agent and the table's twin are
//! killed for good, the next filter on the host deletes it, or those ports would stay closed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::error::NetworkError;
use crate::nftables::{Kind, Table, TableId, rules};

/// How long a table must lack its twin to be an orphan. A new table precedes its twin.
const ORPHAN_AGE: Duration = Duration::from_secs(3);

/// A port in the host's network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BoundPort {
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// Its number.
    pub number: u16,
}

/// The table of restricted ports. Its methods block, and fail if `nft` does.
#[derive(Debug)]
pub struct PortFilter {
    id: TableId,
    table: Table,
    /// The other tables that had no twin at the start, until they are checked again.
    suspects: Option<(Instant, BTreeSet<TableId>)>,
}

impl PortFilter {
    /// Changes nothing yet.
    pub fn new(data_dir: &Path) -> Result<Self, NetworkError> {
        let id = TableId::of(Kind::Ports, data_dir);
        Ok(Self {
            id,
            table: Table::open(id, data_dir)?,
            suspects: Some((Instant::now(), id.orphaned_siblings())),
        })
    }

    /// Deletes the table of an agent, if it exists.
    pub fn remove(data_dir: &Path) -> Result<(), NetworkError> {
        Table::delete(TableId::of(Kind::Ports, data_dir))
    }

    /// Restricts exactly these ports to this host, the cluster's containers and these nodes. It
    /// also restores a table that another program has changed.
    pub fn apply(
        &mut self,
        ports: &[BoundPort],
        nodes: impl Iterator<Item = IpAddr>,
    ) -> Result<(), NetworkError> {
        let protocol = |it: &BoundPort| if it.is_udp { "udp" } else { "tcp" };
        let ports = ports.iter().map(|it| (protocol(it), it.number));
        self.table.sync(rules::ports::contents(ports, nodes))?;
        self.delete_orphans();
        Ok(())
    }

    fn delete_orphans(&mut self) {
        let Some((_, suspects)) = self.suspects.take_if(|it| it.0.elapsed() >= ORPHAN_AGE) else {
            return;
        };
        let orphans = &suspects & &self.id.orphaned_siblings();
        if let Err(error) = orphans.into_iter().try_for_each(Table::delete_orphan) {
            tracing::warn!(%error, "cannot delete the port filters that other agents have left");
        }
    }
}
