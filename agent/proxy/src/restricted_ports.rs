//! Keeps the ports that tasks bind in the node's network closed to hosts outside the cluster.
//!
//! *Flow*: the agent lists the ports in a file, so that a new proxy knows them without the agent.
//! The proxy applies that list and the catalog's nodes on request, and every [`INTERVAL`].
//! *Guarantees*: a node that never had such a port never runs `nft` for it.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use kelson_agent_catalog::Catalog;
use kelson_agent_network::{BoundPort, PortFilter};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{MissedTickBehavior, interval};

use crate::directory::Directory;

const FILE: &str = "restricted-ports.json";
const INTERVAL: Duration = Duration::from_secs(1);

/// Lists the restricted ports of an agent's tasks for its proxy. Blocks.
///
/// # Errors
/// The file cannot be written.
pub fn save_restricted_ports(data_dir: &Path, ports: &[BoundPort]) -> io::Result<()> {
    let path = Directory::of(data_dir).file(FILE);
    if ports.is_empty() && !path.exists() {
        return Ok(());
    }
    // It needs no sync, since no task survives a power loss.
    let temporary = path.with_added_extension("new");
    fs::write(&temporary, serde_json::to_vec(ports)?)?;
    fs::rename(temporary, path)
}

/// Deletes the table of an agent whose tasks and proxy have ended. Blocks.
pub fn remove_port_filter(data_dir: &Path) {
    RestrictedPorts::new(data_dir, Catalog::default()).remove();
}

pub(crate) struct RestrictedPorts {
    data_dir: PathBuf,
    catalog: Catalog,
    /// Locked while `nft` runs.
    state: Mutex<State>,
    pub(crate) problem: watch::Sender<Option<String>>,
}

#[derive(Default)]
struct State {
    filter: Option<PortFilter>,
    is_retired: bool,
}

impl RestrictedPorts {
    pub(crate) fn new(data_dir: &Path, catalog: Catalog) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            catalog,
            state: Mutex::default(),
            problem: watch::Sender::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn file(&self) -> PathBuf {
        Directory::of(&self.data_dir).file(FILE)
    }

    /// Follows the list and the nodes until it is dropped.
    pub(crate) async fn run(&self) {
        let (mut changes, mut ticks) = (self.catalog.watch(), interval(INTERVAL));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            // The runtime may have shut down while this task blocked; a timer would then panic.
            tokio::task::yield_now().await;
            let is_due = tokio::select! {
                changed = changes.next() => changed.network,
                _ = ticks.tick() => true,
            };
            if is_due {
                // A failure becomes the problem, and the next tick tries again.
                drop(block_in_place(|| self.sync()));
            }
        }
    }

    /// Applies the current list. Blocks.
    pub(crate) fn sync(&self) -> Result<(), String> {
        let problem = self.apply().err().map(|error| {
            format!("the ports of processes may be open to hosts outside the cluster: {error}")
        });
        if self.problem.send_replace(problem.clone()) != problem
            && let Some(problem) = &problem
        {
            tracing::warn!("{problem}");
        }
        problem.map_or(Ok(()), Err)
    }

    fn apply(&self) -> Result<(), Box<dyn Error>> {
        let state = &mut *self.state();
        let ports: Vec<BoundPort> = match fs::read(self.file()) {
            _ if state.is_retired => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            read => serde_json::from_slice(&read?)?,
        };
        let filter = match &mut state.filter {
            Some(filter) => filter,
            none => none.insert(PortFilter::new(&self.data_dir)?),
        };
        let network = self.catalog.network();
        Ok(filter.apply(&ports, network.nodes().map(|it| it.address))?)
    }

    /// Leaves the table to a successor. Returns whether this proxy had one.
    pub(crate) fn retire(&self) -> bool {
        let mut state = self.state();
        state.is_retired = true;
        state.filter.take().is_some()
    }

    /// Deletes the table, also if the data directory is gone. Blocks.
    pub(crate) fn remove(&self) {
        if self.retire() | fs::remove_file(self.file()).is_ok()
            && let Err(error) = PortFilter::remove(&self.data_dir)
        {
            tracing::warn!(%error, "cannot delete the table of restricted ports");
        }
    }
}
