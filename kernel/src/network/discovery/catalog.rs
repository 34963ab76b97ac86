//! One version of all services and routes. Versions share structure, so a diff costs its size.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};
use kelson_model::address_range::AddressRange;
use kelson_model::discovery::{Change, Endpoint, ScopedName, Service, Subset};
use kelson_model::id::{Index, TaskId, WorkloadId};
use kelson_model::route::RouteSpec;
use kelson_state::endpoints::Readiness;
use tokio::sync::oneshot;

use super::nodes::Nodes;
use super::peers::PeerRings;
use super::policy::PolicyIndex;

#[derive(Clone, Default)]
pub(super) struct Catalog {
    pub(super) index: Index,
    pub(super) range: AddressRange,
    /// Whether the cluster is small enough for every agent to get every service.
    pub(super) is_broadcast: bool,
    pub(super) services: OrdMap<ScopedName, Arc<Entry>>,
    /// The aliases with a dot. Every agent gets them, or it would have to subscribe to each outside
    /// name that a container looks up.
    pub(super) dotted: OrdSet<ScopedName>,
    pub(super) routes: OrdMap<ScopedName, Arc<RouteSpec>>,
    /// How many routes use each service.
    pub(super) backends: OrdMap<ScopedName, usize>,
    pub(super) peers: PeerRings,
    pub(super) policy: PolicyIndex,
    pub(super) nodes: Nodes,
}

/// Names that may have changed.
#[derive(Default)]
pub(super) struct Dirty {
    /// Whether the subscriber needs a snapshot.
    pub(super) is_reset: bool,
    pub(super) services: BTreeSet<ScopedName>,
    pub(super) routes: BTreeSet<ScopedName>,
    /// Whether every subscriber should check its sample of peers, its nodes and its policy records.
    pub(super) peers: bool,
    /// Each is answered once the subscriber has applied these changes.
    pub(super) barriers: Vec<oneshot::Sender<()>>,
}

/// A service with all of its parts.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) workload: WorkloadId,
    pub(super) service: Service,
    pub(super) subsets: OrdMap<String, Subset>,
    endpoints: OrdMap<TaskId, Arc<Candidate>>,
    /// How many endpoints are [`Readiness::Ready`], for each port name that has any.
    ready: BTreeMap<String, usize>,
}

/// An endpoint whose `is_ready` is decided when it is sent.
#[derive(PartialEq, Eq)]
pub(super) struct Candidate {
    pub(super) endpoint: Endpoint,
    pub(super) readiness: Readiness,
    /// The host whose loopback interface it is on. Elsewhere, that address is another program.
    pub(super) only_on: Option<String>,
}

impl Entry {
    pub(super) fn new(workload: WorkloadId, service: Service) -> Self {
        Self {
            workload,
            service,
            subsets: OrdMap::new(),
            endpoints: OrdMap::new(),
            ready: BTreeMap::new(),
        }
    }

    /// The number of records that an agent stores for it.
    pub(super) fn size(&self) -> usize {
        1 + self.endpoints.len() + self.subsets.len()
    }

    /// Whether a lost task that may still serve is better than none. Subsets can name a primary.
    pub(super) fn needs_lost_endpoints(&self) -> bool {
        self.ready.is_empty()
            && self.subsets.is_empty()
            && self
                .endpoints
                .values()
                .all(|it| it.readiness != Readiness::Ready)
    }

    pub(super) fn candidate(&self, task: TaskId) -> Option<&Candidate> {
        self.endpoints.get(&task).map(AsRef::as_ref)
    }

    pub(super) fn set(&mut self, task: TaskId, new: Option<Candidate>) {
        let old = self
            .endpoints
            .remove(&task)
            .filter(|it| it.readiness == Readiness::Ready);
        for port in old.iter().flat_map(|it| &it.endpoint.ports) {
            if let Some((name, count @ 2..)) = self.ready.remove_entry(&port.name) {
                self.ready.insert(name, count - 1);
            }
        }
        if let Some(new) = new {
            for port in new
                .endpoint
                .ports
                .iter()
                .filter(|_| new.readiness == Readiness::Ready)
            {
                *self.ready.entry(port.name.clone()).or_default() += 1;
            }
            self.endpoints.insert(task, Arc::new(new));
        }
    }

    /// An endpoint as the agents of a host receive it.
    fn endpoint(&self, task: TaskId, host: &str) -> Option<Endpoint> {
        let Candidate {
            endpoint,
            readiness,
            only_on,
        } = self.candidate(task)?;
        let is_covered = endpoint
            .ports
            .iter()
            .all(|it| self.ready.contains_key(&it.name));
        only_on
            .as_ref()
            .is_none_or(|it| it == host)
            .then(|| Endpoint {
                // A proxy without probes must use a presumed endpoint only as a last resort.
                is_ready: *readiness == Readiness::Ready || readiness.gets_traffic() && !is_covered,
                ..endpoint.clone()
            })
    }

    /// Appends the changes that turn `old` into this entry. Ready endpoints come first, so that a
    /// service is not left empty between two messages.
    pub(super) fn changes_since(&self, old: Option<&Self>, host: &str, changes: &mut Vec<Change>) {
        let name = || self.service.name.clone();
        if old.is_none_or(|old| old.service != self.service) {
            changes.push(Change::PutService(self.service.clone()));
        }
        let empty = Self::new(self.workload, self.service.clone());
        let old = old.unwrap_or(&empty);
        // A former primary must lose its subset before it is ready as a follower.
        let subsets =
            changed_keys(&old.subsets, &self.subsets).map(|label| match self.subsets.get(label) {
                Some(subset) => Change::PutSubset(name(), subset.clone()),
                None => Change::RemoveSubset(name(), label.clone()),
            });
        changes.extend(subsets);
        let mut tasks: BTreeSet<TaskId> = changed_keys(&old.endpoints, &self.endpoints)
            .copied()
            .collect();
        if old.ready.keys().ne(self.ready.keys()) {
            let presumed = self
                .endpoints
                .iter()
                .filter(|(_, it)| it.readiness == Readiness::Presumed);
            tasks.extend(presumed.map(|(task, _)| *task));
        }
        let mut withdrawn = Vec::new();
        for task in tasks {
            match self.endpoint(task, host) {
                new if new == old.endpoint(task, host) => {}
                Some(new) if new.is_ready => changes.push(Change::PutEndpoint(name(), new)),
                Some(new) => withdrawn.push(Change::PutEndpoint(name(), new)),
                None => withdrawn.push(Change::RemoveEndpoint(name(), task)),
            }
        }
        changes.append(&mut withdrawn);
    }
}

/// The keys whose values differ between two maps.
pub(super) fn changed_keys<'a, K: Ord, V: PartialEq>(
    old: &'a OrdMap<K, V>,
    new: &'a OrdMap<K, V>,
) -> impl Iterator<Item = &'a K> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, _)
        | DiffItem::Remove(key, _)
        | DiffItem::Update { new: (key, _), .. } => key,
    })
}
