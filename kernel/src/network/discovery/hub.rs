//! Runs the indexer while there are subscribers, and wakes those that a change concerns.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use kelson_kernel_runtime::blocking::blocking;
use kelson_model::discovery::ScopedName;
use kelson_model::id::Index;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{interval, sleep, timeout};
use tonic::Status;

use super::catalog::{Catalog, Dirty};
use super::indexer::Indexer;
use super::load::LoadForwarder;
use super::nodes::Nodes;
use crate::handle::kernel::Kernel;

/// The least time between two versions of the catalog, which batches the changes of a busy cluster.
const PACE: Duration = Duration::from_millis(10);
/// The time between two checks of the quorum, and of the host names that are due for a lookup.
const CHECK: Duration = Duration::from_secs(5);
/// How long the first version waits for host names, without which it would lack endpoints.
const FIRST_LOOKUPS: Duration = Duration::from_secs(10);
/// How many versions of the node records a reconnecting proxy can resume from.
const NODE_VERSIONS: usize = 256;
/// How many streams prepare a batch at the same time. A change can wake all of them, and heartbeats
/// would otherwise wait behind their work.
const CONCURRENT_BATCHES: usize = 8;

/// The index of the latest catalog once there is one, or why the hub has stopped.
type Progress = Result<Option<Index>, Status>;

/// The shared side of all streams. Dropping it stops the indexer.
pub(super) struct Hub {
    registry: Arc<Mutex<Registry>>,
    progress: watch::Receiver<Progress>,
    task: AbortHandle,
    pub(super) load: Arc<LoadForwarder>,
    pub(super) batch_permits: Arc<Semaphore>,
}

#[derive(Default)]
struct Registry {
    catalog: Catalog,
    /// The latest versions of the node records, newest first.
    node_versions: VecDeque<Nodes>,
    failure: Option<Status>,
    last_id: u64,
    inboxes: BTreeMap<u64, Inbox>,
    by_name: BTreeSet<(ScopedName, u64)>,
    ingresses: BTreeSet<u64>,
}

struct Inbox {
    dirty: Dirty,
    wake: Arc<Notify>,
}

impl Registry {
    /// Asks each subscriber of a service to acknowledge the current catalog.
    fn add_barriers(&mut self, name: &ScopedName) -> Vec<oneshot::Receiver<()>> {
        let ids: BTreeSet<u64> = if self.catalog.is_broadcast {
            self.inboxes.keys().copied().collect()
        } else {
            // An ingress may not have applied the removal of the service's last Route yet.
            let named = self
                .by_name
                .range((name.clone(), 0)..=(name.clone(), u64::MAX));
            named
                .map(|(_, id)| id)
                .chain(&self.ingresses)
                .copied()
                .collect()
        };
        let ask = |id| {
            let (inbox, (sender, receiver)) = (self.inboxes.get_mut(&id)?, oneshot::channel());
            inbox.dirty.barriers.push(sender);
            inbox.wake.notify_one();
            Some(receiver)
        };
        ids.into_iter().filter_map(ask).collect()
    }

    fn publish(&mut self, catalog: Catalog, dirty: &Dirty) {
        let old = std::mem::replace(&mut self.catalog, catalog);
        let catalog = &self.catalog;
        if self.node_versions.front().map(|it| it.digest) != Some(catalog.nodes.digest) {
            self.node_versions.truncate(NODE_VERSIONS - 1);
            let version = catalog.nodes.without_settings();
            self.node_versions.push_front(version);
        }
        if (old.range, old.is_broadcast) != (catalog.range, catalog.is_broadcast) {
            // A slow subscriber may miss the switch and its reversal, and so the changes between.
            for inbox in self.inboxes.values_mut() {
                inbox.dirty.is_reset = true;
                inbox.wake.notify_one();
            }
            return;
        }
        if dirty.peers {
            self.inboxes.values().for_each(|it| it.wake.notify_one());
        }
        for name in &dirty.services {
            let mark = |inbox: &mut Inbox| {
                inbox.dirty.services.insert(name.clone());
                inbox.wake.notify_one();
            };
            if catalog.is_broadcast || name.name.contains('.') {
                self.inboxes.values_mut().for_each(mark);
                continue;
            }
            let named = self
                .by_name
                .range((name.clone(), 0)..=(name.clone(), u64::MAX));
            let routed = catalog
                .backends
                .contains_key(name)
                .then_some(&self.ingresses);
            for id in named.map(|(_, id)| id).chain(routed.into_iter().flatten()) {
                self.inboxes.get_mut(id).into_iter().for_each(mark);
            }
        }
        for id in self
            .ingresses
            .iter()
            .take_while(|_| !dirty.routes.is_empty())
        {
            if let Some(inbox) = self.inboxes.get_mut(id) {
                inbox.dirty.routes.extend(dirty.routes.iter().cloned());
                inbox.wake.notify_one();
            }
        }
    }
}

impl Hub {
    pub(super) fn start(kernel: Kernel) -> Self {
        let registry = Arc::new(Mutex::new(Registry::default()));
        let (report, progress) = watch::channel(Ok(None));
        let shared = Arc::clone(&registry);
        let load = Arc::new(LoadForwarder::default());
        let forwarder = Arc::clone(&load);
        let task = tokio::spawn(async move {
            let Err(failure) = tokio::select! {
                failure = run_indexer(&kernel, &shared, &report) => failure,
                failure = watch_quorum(&kernel) => failure,
                never = forwarder.run(&kernel) => match never {},
            };
            tracing::info!(reason = failure.message(), "closing the discovery streams");
            report.send_modify(|it| *it = Err(failure.clone()));
            let mut registry = shared.lock();
            registry.failure = Some(failure);
            registry
                .inboxes
                .values()
                .for_each(|it| it.wake.notify_one());
        });
        Self {
            registry,
            progress,
            load,
            batch_permits: Arc::new(Semaphore::new(CONCURRENT_BATCHES)),
            task: task.abort_handle(),
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.progress.borrow().is_ok()
    }

    async fn reach(&self, index: Index) -> Result<(), Status> {
        let mut progress = self.progress.clone();
        let reached = progress.wait_for(|it| !matches!(it, Ok(at) if *at < Some(index)));
        reached.await.map_err(stopped)?.clone().map(drop)
    }

    /// The recent version of the node records that has a digest.
    pub(super) fn nodes_with(&self, digest: u64) -> Option<Nodes> {
        let versions = &self.registry.lock().node_versions;
        versions.iter().find(|it| it.digest == digest).cloned()
    }

    /// The number of proxies that should have a stream from some member.
    pub(super) fn expected_proxies(&self) -> u64 {
        self.registry.lock().catalog.peers.proxies
    }

    /// Waits until the subscribers of a service have applied an index or closed their streams.
    /// Returns how many streams are up to date with that service.
    pub(super) async fn acknowledged(
        &self,
        name: &ScopedName,
        index: Index,
    ) -> Result<u64, Status> {
        self.reach(index).await?;
        let (streams, answers) = {
            let mut registry = self.registry.lock();
            (registry.inboxes.len(), registry.add_barriers(name))
        };
        let closed = join_all(answers)
            .await
            .into_iter()
            .filter(Result::is_err)
            .count();
        Ok((streams - closed) as u64)
    }

    /// Registers a subscriber once the catalog has reached an index. It starts with a reset.
    pub(super) async fn register(
        self: Arc<Self>,
        index: Index,
        is_ingress: bool,
    ) -> Result<Registration, Status> {
        self.reach(index).await?;
        let wake = Arc::new(Notify::new());
        let mut registry = self.registry.lock();
        registry.last_id += 1;
        let id = registry.last_id;
        let dirty = Dirty {
            is_reset: true,
            ..Dirty::default()
        };
        registry.inboxes.insert(
            id,
            Inbox {
                dirty,
                wake: Arc::clone(&wake),
            },
        );
        registry.ingresses.extend(is_ingress.then_some(id));
        drop(registry);
        Ok(Registration {
            hub: self,
            id,
            wake,
            names: BTreeSet::new(),
            is_ingress,
        })
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!(
        "this member has stopped indexing endpoints: {error}"
    ))
}

async fn run_indexer(
    kernel: &Kernel,
    registry: &Mutex<Registry>,
    report: &watch::Sender<Progress>,
) -> Result<Infallible, Status> {
    let advance = |mut indexer: Indexer| {
        let state = kernel.state();
        blocking(move || (indexer.advance(&state), indexer))
    };
    let (mut view, mut refresh) = (kernel.watch(), interval(CHECK));
    let (_, mut indexer) = advance(Indexer::new()).await.map_err(stopped)?;
    if timeout(FIRST_LOOKUPS, async {
        while indexer.hosts.receive().await {}
    })
    .await
    .is_err()
    {
        tracing::warn!("publishing endpoints before all agent addresses are resolved");
    }
    loop {
        view.mark_unchanged();
        let dirty;
        (dirty, indexer) = advance(indexer).await.map_err(stopped)?;
        registry.lock().publish(indexer.catalog.clone(), &dirty);
        report.send_modify(|it| *it = Ok(Some(indexer.catalog.index)));
        sleep(PACE).await;
        tokio::select! {
            changed = view.changed() => changed.map_err(stopped)?,
            true = indexer.hosts.receive() => {}
            _ = refresh.tick() => indexer.hosts.refresh(&kernel.state()),
        }
    }
}

/// Fails when this member is cut off, so that its agents move to one that sees changes.
async fn watch_quorum(kernel: &Kernel) -> Result<Infallible, Status> {
    loop {
        sleep(CHECK).await;
        // One failure may be an election, which is not worth a snapshot for every agent.
        if current_index(kernel).await.is_err() {
            sleep(CHECK).await;
            current_index(kernel).await?;
        }
    }
}

/// An index that is at least as new as anything that another member has sent.
pub(super) async fn current_index(kernel: &Kernel) -> Result<Index, Status> {
    match kernel.member().read_barrier().await {
        Ok(()) => Ok(kernel.state().index),
        Err(error) => Err(Status::unavailable(format!(
            "this member cannot confirm that its endpoints are current: {error}"
        ))),
    }
}

/// One subscriber's place in the hub. Dropping it unsubscribes.
pub(super) struct Registration {
    pub(super) hub: Arc<Hub>,
    id: u64,
    wake: Arc<Notify>,
    names: BTreeSet<ScopedName>,
    pub(super) is_ingress: bool,
}

impl Registration {
    pub(super) fn names(&self) -> &BTreeSet<ScopedName> {
        &self.names
    }

    /// Adds or removes a subscription, and marks its name as changed.
    pub(super) fn set(&mut self, name: ScopedName, is_wanted: bool) {
        let mut registry = self.hub.registry.lock();
        if let Some(inbox) = registry.inboxes.get_mut(&self.id) {
            inbox.dirty.services.insert(name.clone());
        }
        if is_wanted {
            self.names.insert(name.clone());
            registry.by_name.insert((name, self.id));
        } else {
            self.names.remove(&name);
            registry.by_name.remove(&(name, self.id));
        }
    }

    pub(super) async fn changed(&self) {
        self.wake.notified().await;
    }

    /// The latest catalog, and the names that have changed since the last call.
    pub(super) fn take(&self) -> Result<(Catalog, Dirty), Status> {
        let mut registry = self.hub.registry.lock();
        if let Some(failure) = &registry.failure {
            return Err(failure.clone());
        }
        let dirty = registry
            .inboxes
            .get_mut(&self.id)
            .map(|it| std::mem::take(&mut it.dirty));
        Ok((registry.catalog.clone(), dirty.unwrap_or_default()))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut registry = self.hub.registry.lock();
        registry.inboxes.remove(&self.id);
        registry.ingresses.remove(&self.id);
        for name in std::mem::take(&mut self.names) {
            registry.by_name.remove(&(name, self.id));
        }
    }
}
