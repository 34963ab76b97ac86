//! Keeps the table in step with the catalog.
//!
//! *Guarantees*: a task is confirmed only once its rules are installed. A proxy without a catalog
//! leaves its predecessor's table alone, and a node that needs no table never runs `nft`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use kelson_agent_catalog::{Catalog, Changed, Watch};
use kelson_agent_ingress::BackendSockets;
use kelson_agent_network::nftables::rules::policy;
use kelson_agent_network::nftables::{Kind, Table, TableId};
use kelson_agent_network::{Integrity, Netlink, Netns, Origin, interface_of};
use kelson_backoff::Backoff;
use kelson_model::id::TaskId;
use kelson_model::policy::ENFORCEMENT_PROBLEM;
use kelson_model::policy_check::{Flow, PolicyChange};
use parking_lot::{Mutex, MutexGuard};
use socket2::Socket;
use tokio::net::TcpSocket;
use tokio::sync::watch;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::compiler::Compiler;
use super::flows;
use super::orphans::{Orphans, local_records};
use super::topology::Topology;
use crate::directory::Directory;

const INSPECTION_INTERVAL: Duration = Duration::from_secs(1);
/// Shorter than the agent's wait, so that the task's status gets the reason.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(25);
/// Entering a namespace costs a process.
const SOCKET_BATCH: usize = 32;
/// Exists in the proxy's directory while the table may, and holds the local records as JSON.
const MARKER: &str = "policy";

/// Enforces the policies of a catalog.
#[derive(Debug)]
pub struct Enforcer {
    data_dir: PathBuf,
    /// Absent for a rootless agent without nftables, which gets no task addresses.
    netns: Option<Netns>,
    catalog: Catalog,
    worker: Mutex<Worker>,
    /// Unused sockets for the ingress, from a rootless agent's namespace.
    sockets: Mutex<Vec<Socket>>,
    /// The tasks whose rules are installed, or why the table is not current.
    enforced: watch::Sender<Result<BTreeSet<(IpAddr, TaskId)>, String>>,
}

#[derive(Debug, Default)]
struct Worker {
    compiler: Compiler,
    orphans: Orphans,
    table: Option<Table>,
    is_current: bool,
    is_retired: bool,
    /// The content of the marker.
    saved: Option<Vec<PolicyChange>>,
    has_save_failed: bool,
    inspected: Option<Instant>,
}

/// Deletes the table of an agent whose tasks and proxy have ended. Blocks.
pub fn remove_policy_table(data_dir: &Path) {
    Enforcer::new(data_dir, Netns::of_agent(data_dir), Catalog::default()).remove();
}

impl Enforcer {
    /// Changes nothing yet.
    pub fn new(data_dir: &Path, netns: Option<Netns>, catalog: Catalog) -> Self {
        let mut worker = Worker::default();
        let saved = fs::read(Directory::of(data_dir).file(MARKER));
        match saved.and_then(|it| Ok(serde_json::from_slice(&it)?)) {
            Ok(records) => worker.orphans = Orphans::load(&mut worker.compiler, records),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => tracing::warn!(%error, "cannot read the saved policies of local tasks"),
        }
        Self {
            data_dir: data_dir.to_owned(),
            netns,
            catalog,
            worker: Mutex::new(worker),
            sockets: Mutex::default(),
            enforced: watch::Sender::new(Ok(BTreeSet::new())),
        }
    }

    fn worker(&self) -> MutexGuard<'_, Worker> {
        self.worker.lock()
    }

    fn table_id(&self) -> TableId {
        TableId::of(Kind::Policy, &self.data_dir)
    }

    fn marker(&self) -> PathBuf {
        Directory::of(&self.data_dir).file(MARKER)
    }

    pub(crate) async fn run(&self) {
        let mut watch = self.catalog.watch();
        let mut backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(5));
        loop {
            let changed = timeout(INSPECTION_INTERVAL, watch.next())
                .await
                .unwrap_or_default();
            match block_in_place(|| self.enforce(changed, &mut watch)) {
                Ok(()) => backoff.reset(),
                Err(error) => {
                    tracing::warn!(%error, "{ENFORCEMENT_PROBLEM}");
                    sleep(backoff.next_delay()).await;
                }
            }
        }
    }

    /// Applies these changes and the pending ones, and repairs the table. Blocks.
    ///
    /// # Errors
    /// The table is not current. The next call rebuilds it.
    pub fn enforce(&self, changed: Changed, watch: &mut Watch) -> io::Result<()> {
        let (records, network) = self.catalog.policy_changes(changed, watch);
        let worker = &mut *self.worker();
        let is_due = worker
            .inspected
            .is_none_or(|it| it.elapsed() >= INSPECTION_INTERVAL);
        if worker.is_retired
            || records.is_empty() && network.is_none() && !is_due && worker.is_current
        {
            return Ok(());
        }
        worker.inspected = Some(Instant::now());
        let topology = network.map(|it| Topology::new(&it));
        worker
            .orphans
            .apply(&mut worker.compiler, topology, records);
        let result = self.install(worker);
        self.enforced.send_modify(|it| {
            *it = match &result {
                Ok(()) if worker.is_current => Ok(worker.compiler.local.clone()),
                Ok(()) => Ok(BTreeSet::new()),
                Err(error) => Err(format!("{ENFORCEMENT_PROBLEM}: {error}")),
            };
        });
        result
    }

    fn install(&self, worker: &mut Worker) -> io::Result<()> {
        let Worker {
            compiler,
            table,
            is_current,
            saved,
            orphans,
            has_save_failed,
            ..
        } = worker;
        let is_needed = table.is_some()
            || !compiler.local.is_empty()
            || !compiler.topology.peers.is_empty()
            || self.marker().exists();
        // The range arrives last, so a truncated catalog has none.
        let Some(netns) = self
            .netns
            .as_ref()
            .filter(|_| is_needed && self.catalog.range().is_some())
        else {
            return Ok(());
        };
        let table = match table {
            Some(table) => table,
            None => table.insert(
                netns
                    .enter(|| Table::open(self.table_id(), &self.data_dir))?
                    .map_err(io::Error::other)?,
            ),
        };
        if !orphans.is_empty() {
            let links = netns.enter(Netlink::open)??;
            orphans.release(
                compiler,
                |it| !matches!(it, IpAddr::V4(it) if links.index_of(&interface_of(it)).is_ok()),
            );
        }
        if saved.replace(local_records(compiler)) != *saved || *has_save_failed {
            // It needs no sync, since no container survives a power loss.
            let temporary = self.marker().with_added_extension("new");
            let written = fs::write(&temporary, serde_json::to_vec(&*saved)?)
                .and_then(|()| fs::rename(&temporary, self.marker()));
            if !std::mem::replace(has_save_failed, written.is_err())
                && let Err(error) = written
            {
                tracing::warn!(%error, "cannot save the policies of local tasks; retrying");
            }
        }
        let is_intact = std::mem::take(is_current) && table.check() == Integrity::Intact;
        if !is_intact {
            compiler.reset();
        }
        let changes = match netns.is_host() {
            true => vec![compiler.take_changes()],
            false => compiler.take_changes().split(policy::PAUSED),
        };
        if !is_intact || changes.iter().any(|it| !it.is_empty()) {
            let apply = || match is_intact {
                true => changes.iter().try_for_each(|it| table.update(it)),
                false => table.install(&policy::define(), &changes),
            };
            netns.enter(apply)?.map_err(io::Error::other)?;
        }
        *is_current = true;
        if compiler.needs_cut {
            flows::cut(compiler, netns, &self.data_dir)?;
            compiler.needs_cut = false;
        }
        Ok(())
    }

    /// Waits until the rules of a task are installed.
    pub(crate) async fn confirm(&self, address: IpAddr, task: TaskId) -> Result<(), String> {
        let mut enforced = self.enforced.subscribe();
        let installed =
            enforced.wait_for(|it| it.as_ref().is_ok_and(|it| it.contains(&(address, task))));
        if timeout(CONFIRM_TIMEOUT, installed).await.is_ok() {
            return Ok(());
        }
        Err(self.problem().unwrap_or_else(|| {
            "the proxy has not received the task's rules from the kernel".to_owned()
        }))
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.enforced.borrow().as_ref().err().cloned()
    }

    /// Whether a list could have made a local container's connection fail in this way.
    pub(crate) fn may_deny(&self, target: SocketAddr, was_refused: bool) -> bool {
        block_in_place(|| {
            let compiler = &self.worker().compiler;
            let mut protected = compiler.tasks.values().filter(|it| it.is_protected);
            was_refused && compiler.policies.values().any(|it| it.allow_to.is_some())
                || protected.any(|task| {
                    task.address == Some(target.ip())
                        || task.node == Some(target.ip())
                            && task.ports.iter().any(|it| it.host == target.port())
                })
        })
    }

    /// Counts the tracked connections of this agent's containers. Blocks.
    ///
    /// # Errors
    /// Connection tracking cannot be read.
    pub fn flows(&self) -> io::Result<Vec<(Flow, u64)>> {
        self.netns.as_ref().map_or(Ok(Vec::new()), |it| {
            flows::count(&self.worker().compiler, it)
        })
    }

    /// Leaves the table to a successor. Returns whether there is a table.
    pub(crate) fn retire(&self) -> bool {
        let mut worker = self.worker();
        worker.is_retired = true;
        worker.table.take().is_some()
    }

    /// Deletes the table. Blocks.
    pub(crate) fn remove(&self) {
        let exists = self.retire() | fs::remove_file(self.marker()).is_ok();
        if let Some(netns) = self.netns.as_ref().filter(|_| exists) {
            let deleted = netns.enter(|| Table::delete(self.table_id()));
            if let Err(error) = deleted.and_then(|it| it.map_err(io::Error::other)) {
                tracing::warn!(%error, "cannot delete the policy table");
            }
        }
    }
}

impl BackendSockets for Enforcer {
    fn open(&self, target: SocketAddr) -> io::Result<TcpSocket> {
        let network = self.catalog.network();
        let is_own = network
            .own()
            .is_some_and(|own| own.blocks.iter().any(|it| it.contains(target.ip())));
        let open = || Origin::Ingress.socket(&Netns::default(), target);
        let Some(netns) = self.netns.as_ref().filter(|it| is_own && !it.is_host()) else {
            return Ok(TcpSocket::from_std_stream(open()?.into()));
        };
        let mut unused = self.sockets.lock();
        let socket = match unused.pop() {
            Some(socket) => socket,
            None => netns.enter(|| {
                let first = open();
                unused.extend((1..SOCKET_BATCH).map_while(|_| open().ok()));
                first
            })??,
        };
        Ok(TcpSocket::from_std_stream(socket.into()))
    }
}
