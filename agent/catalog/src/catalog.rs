//! The shared handle.
//!
//! *Guarantees:* readers see a batch of changes whole, and a snapshot only once it is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};

use kelson_model::discovery::{Change, Interest, ScopedName, Service};
use kelson_model::policy_check::PolicyChange;
use kelson_model::route::RouteSpec;
use kelson_model::task_network::is_valid_alias;
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::contents::Contents;
use crate::ejections::{Ejection, Ejections};
use crate::entry::Entry;
use crate::hold_policy::{self, Caller};
use crate::load::{LoadMeters, ServiceMeter};
use crate::roles::KnownClaims;
use crate::subscriptions::Subscriptions;
use crate::task_network::{TaskNetwork, TunnelState};
use crate::watch::{Changed, Feed, Watch};

/// The last known services and routes. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Catalog(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    state: RwLock<State>,
    applied: Notify,
    subscribed: Notify,
    load: Arc<LoadMeters>,
}

#[derive(Debug, Default)]
struct State {
    contents: Contents,
    staged: Option<Staged>,
    index: u64,
    is_complete: bool,
    range: Option<(Ipv4Addr, u8)>,
    subscriptions: Subscriptions,
    ejections: Arc<Ejections>,
    claims: BTreeMap<ScopedName, KnownClaims>,
    feeds: Vec<Weak<Feed>>,
}

/// A snapshot that is still arriving.
#[derive(Debug, Default)]
struct Staged {
    contents: Contents,
    answered: Vec<ScopedName>,
}

/// The result of a client's lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The service exists.
    Found(Arc<Entry>),
    /// The service does not exist.
    Absent,
    /// The kernel was asked; see [`Catalog::answered`].
    Pending(ScopedName),
    /// The kernel did not answer in time.
    Unknown,
}

/// A consistent copy of a catalog, which shares its entries.
#[derive(Debug)]
pub struct Snapshot {
    network: Arc<TaskNetwork>,
    entries: Vec<Arc<Entry>>,
    rest: Vec<Change>,
}

impl Snapshot {
    /// Returns the changes that re-create the catalog and its subscriptions.
    pub fn changes(&self) -> impl Iterator<Item = Change> {
        let services = self.entries.iter().flat_map(|it| it.changes());
        self.network
            .changes()
            .chain(services)
            .chain(self.rest.iter().cloned())
    }
}

impl Catalog {
    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.0.state.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.0.state.write()
    }

    /// Applies a batch atomically.
    pub fn apply(&self, changes: impl IntoIterator<Item = Change>) {
        let mut guard = self.write();
        let state = &mut *guard;
        let (mut changed, mut arrived) = (Changed::default(), Changed::default());
        // Nothing can be rerouted while the stored catalog loads its nodes, which come first.
        let network = state
            .contents
            .entries()
            .next()
            .map(|_| Arc::clone(&state.contents.network));
        for change in changes {
            match (change, &mut state.staged) {
                (Change::Reset, staged) => *staged = Some(Staged::default()),
                (
                    Change::Synced {
                        index,
                        is_complete,
                        range,
                    },
                    _,
                ) => {
                    changed.range |= state.range.replace(range) != Some(range);
                    (state.index, state.is_complete) = (index, is_complete);
                    state.publish_staged(&mut changed);
                }
                (Change::Subscribed(name), Some(staged)) => staged.answered.push(name),
                (Change::Subscribed(name), None) => state.subscriptions.answer(&name),
                (change, Some(staged)) => staged.contents.apply(change, &mut arrived),
                (change, None) => state.contents.apply(change, &mut changed),
            }
        }
        if let Some(old) = network.filter(|_| changed.network) {
            state.contents.rerouted_since(&old, &mut changed);
        }
        if let Some(staged) = &mut state.staged {
            for name in &arrived.services {
                staged.contents.share(name, &state.contents);
            }
        }
        for name in &changed.services {
            state.contents.elect(name, state.claims.get(name));
            self.0.load.update(name, || state.contents.pacing(name));
        }
        state.announce(&changed);
        drop(guard);
        self.0.applied.notify_waiters();
    }

    /// Returns the meters of this node.
    pub fn load(&self) -> &LoadMeters {
        &self.0.load
    }

    /// Returns the meter of a service, which need not exist.
    pub fn meter(&self, name: &ScopedName) -> Arc<ServiceMeter> {
        let state = self.read();
        self.0.load.meter(name, state.contents.pacing(name))
    }

    /// Returns whether a service is autoscaled, and network policy will let the caller reach the
    /// TCP port that its tasks listen on.
    pub fn may_hold(&self, caller: Caller, service: &Service, port: u16) -> bool {
        let autoscaled = service.autoscaled.as_ref();
        autoscaled
            .is_some_and(|it| hold_policy::allows(&self.read().contents, caller, service, it, port))
    }

    /// Replaces the claims about a service's tasks, and announces it if a subset moves.
    pub fn set_claims(&self, service: &ScopedName, claims: KnownClaims) {
        let (mut state, mut changed) = (self.write(), Changed::default());
        if state.contents.elect(service, Some(&claims)) {
            changed.services.insert(service.clone());
        }
        match claims.is_empty() {
            true => state.claims.remove(service),
            false => state.claims.insert(service.clone(), claims),
        };
        state.announce(&changed);
    }

    /// Ejects or restores ports, and announces the services of those that change.
    pub fn set_ejections<'a>(
        &self,
        ports: impl IntoIterator<Item = (&'a ScopedName, SocketAddr, Option<Ejection>)>,
    ) {
        let (mut state, mut changed) = (self.write(), Changed::default());
        for (service, port, ejection) in ports {
            if state.ejections.get(port) != ejection {
                let all = &mut Arc::make_mut(&mut state.ejections).0;
                all.remove(&port);
                all.extend(ejection.map(|it| (port, it)));
                changed.services.insert(service.clone());
            }
        }
        state.announce(&changed);
    }

    /// Returns the nodes, and the paths to endpoints.
    pub fn network(&self) -> Arc<TaskNetwork> {
        Arc::clone(&self.read().contents.network)
    }

    /// Records what the tunnel can carry, and announces the services whose paths change.
    pub fn set_tunnel(&self, tunnel: TunnelState) {
        let (mut state, mut changed) = (self.write(), Changed::default());
        let old = Arc::clone(&state.contents.network);
        if old.tunnel != tunnel {
            Arc::make_mut(&mut state.contents.network).tunnel = tunnel;
            changed.network = true;
            state.contents.rerouted_since(&old, &mut changed);
            state.announce(&changed);
        }
    }

    /// Returns the service with an endpoint at a task address.
    pub fn service_at(&self, address: IpAddr) -> Option<Arc<Entry>> {
        self.read().contents.at(address).cloned()
    }

    /// Returns whether it has every service of the cluster.
    pub fn is_complete(&self) -> bool {
        self.read().is_complete
    }

    /// Returns the ejected ports.
    pub fn ejections(&self) -> Arc<Ejections> {
        Arc::clone(&self.read().ejections)
    }

    /// Returns the services that local clients have looked up.
    pub fn subscribed(&self) -> Vec<ScopedName> {
        self.read().subscriptions.names().cloned().collect()
    }

    /// Returns the backends of all routes.
    pub fn routed(&self) -> BTreeSet<ScopedName> {
        let routes = self.routes();
        routes
            .iter()
            .flat_map(|(name, it)| it.services(&name.namespace))
            .collect()
    }

    /// Returns a service without subscribing to it.
    pub fn service(&self, name: &ScopedName) -> Option<Arc<Entry>> {
        self.read().contents.get(name).cloned()
    }

    /// Returns all services, ordered by name.
    pub fn services(&self) -> Vec<Arc<Entry>> {
        self.read().contents.entries().cloned().collect()
    }

    /// Returns a route.
    pub fn route(&self, name: &ScopedName) -> Option<Arc<RouteSpec>> {
        self.read().contents.routes.get(name).cloned()
    }

    /// Returns all routes, ordered by name.
    pub fn routes(&self) -> Vec<(ScopedName, Arc<RouteSpec>)> {
        self.read().contents.routes.clone().into_iter().collect()
    }

    /// Returns the range of virtual IPs, which is known from the first snapshot on.
    pub fn range(&self) -> Option<(Ipv4Addr, u8)> {
        self.read().range
    }

    /// Returns whether a known service is in this namespace or below it.
    pub fn has_namespace(&self, namespace: &str) -> bool {
        self.read().contents.has_namespace(namespace)
    }

    /// Starts a feed whose first item has everything that exists.
    pub fn watch(&self) -> Watch {
        let mut state = self.write();
        let mut all = Changed {
            range: state.range.is_some(),
            ..Changed::default()
        };
        state.contents.missing_from(&Contents::default(), &mut all);
        let feed = Arc::new(Feed::default());
        feed.push(&all);
        state.feeds.push(Arc::downgrade(&feed));
        Watch(feed)
    }

    /// Returns the policy records that are in `changed` or still in its feed, all of one version,
    /// and the task network if that has changed.
    pub fn policy_changes(
        &self,
        mut changed: Changed,
        watch: &mut Watch,
    ) -> (Vec<PolicyChange>, Option<Arc<TaskNetwork>>) {
        let state = self.read();
        let mut later = watch.take();
        changed.policy.append(&mut later.policy);
        let records = changed
            .policy
            .into_iter()
            .map(|it| state.contents.policy.current(it));
        let network =
            (changed.network || later.network).then(|| Arc::clone(&state.contents.network));
        (records.collect(), network)
    }

    /// Returns the host ports of the tasks that have an inbound allow list.
    pub fn protected_ports(&self) -> BTreeSet<(IpAddr, u16)> {
        let mut ports = BTreeSet::new();
        for record in self.read().contents.policy.all() {
            if let PolicyChange::PutTask(task) = record
                && let Some(node) = task.node.filter(|_| task.is_protected)
            {
                ports.extend(task.ports.iter().map(|it| (node, it.host)));
            }
        }
        ports
    }

    /// Copies the catalog.
    pub fn snapshot(&self) -> Snapshot {
        let state = self.read();
        let routes = state.contents.routes.iter();
        let routes = routes.map(|(name, it)| Change::PutRoute(name.clone(), RouteSpec::clone(it)));
        let synced = state.range.map(|range| Change::Synced {
            index: state.index,
            is_complete: state.is_complete,
            range,
        });
        let names = state.subscriptions.names();
        let names = names
            .filter(|it| state.subscriptions.is_answered(it) || state.contents.get(it).is_some());
        let subscribed = names.cloned().map(Change::Subscribed);
        Snapshot {
            network: Arc::clone(&state.contents.network),
            entries: state.contents.entries().cloned().collect(),
            rest: routes
                .chain(state.contents.policy.all().cloned().map(Change::Policy))
                .chain(synced)
                .chain(subscribed)
                .collect(),
        }
    }

    /// The service that has this dotted alias in the namespace of the container at an address.
    pub fn alias_for(&self, client: IpAddr, alias: &str) -> Option<ScopedName> {
        let state = self.read();
        let namespace = state.contents.policy.namespace_at(client)?;
        let service = &state.contents.find(namespace.as_str(), alias)?.service;
        Some(service.name.sibling(service.names.alias_of.as_ref()?))
    }

    /// Looks up a service for a client, and subscribes to it.
    ///
    /// A complete catalog subscribes too: the service must stay when the cluster outgrows that.
    pub fn lookup(&self, namespace: &str, name: &str) -> Lookup {
        let state = self.read();
        if let Some(entry) = state.contents.find(namespace, name).cloned() {
            if !state.subscriptions.contains(&entry.service.name) {
                drop(state);
                self.subscribe(&entry.service.name);
            }
            return Lookup::Found(entry);
        }
        if state.is_complete || !is_valid_alias(name) {
            return Lookup::Absent;
        }
        let Ok(namespace) = namespace.parse() else {
            return Lookup::Absent;
        };
        let name = name.to_owned();
        let name = ScopedName { namespace, name };
        if state.subscriptions.is_answered(&name) {
            return Lookup::Absent;
        }
        match state.subscriptions.deadline(&name) {
            Some(deadline) if deadline <= Instant::now() => return Lookup::Unknown,
            Some(_) => {}
            None => {
                drop(state);
                self.subscribe(&name);
            }
        }
        Lookup::Pending(name)
    }

    /// Subscribes to a service.
    pub fn subscribe(&self, name: &ScopedName) {
        let state = &mut *self.write();
        let exists = |it: &ScopedName| state.contents.get(it).is_some();
        state.subscriptions.add(name, exists);
        self.0.subscribed.notify_one();
    }

    /// Waits until a lookup is no longer [`Lookup::Pending`], for at most one second.
    pub async fn answered(&self, name: &ScopedName) {
        loop {
            let applied = self.0.applied.notified();
            let Some(deadline) = self.read().subscriptions.deadline(name) else {
                return;
            };
            if timeout_at(deadline, applied).await.is_err() {
                return;
            }
        }
    }

    /// Returns all subscriptions, for the first message of a new stream.
    pub fn open(&self) -> Vec<ScopedName> {
        let mut state = self.write();
        state.subscriptions.take_unsent();
        state.subscriptions.names().cloned().collect()
    }

    /// Waits for changes of the subscriptions. It serves one caller, and cancelling loses none.
    pub async fn interests(&self) -> Vec<Interest> {
        loop {
            let unsent = self.write().subscriptions.take_unsent();
            if !unsent.is_empty() {
                return unsent;
            }
            self.0.subscribed.notified().await;
        }
    }

    /// Records that the stream broke: until the next snapshot, lookups stop waiting for it.
    pub fn disconnect(&self) {
        let mut state = self.write();
        state.staged = None;
        state.subscriptions.set_online(false);
    }
}

impl State {
    fn announce(&mut self, changed: &Changed) {
        if !changed.is_empty() {
            let push = |feed: &Weak<Feed>| feed.upgrade().map(|it| it.push(changed)).is_some();
            self.feeds.retain(push);
        }
    }

    fn publish_staged(&mut self, changed: &mut Changed) {
        self.subscriptions.set_online(true);
        let Some(mut staged) = self.staged.take() else {
            return;
        };
        match staged.contents.network.view() {
            Some(_) => {
                Arc::make_mut(&mut staged.contents.network).tunnel =
                    self.contents.network.tunnel.clone()
            }
            // The member sends only the changes of the nodes, or is too old to have any, which must
            // not turn encryption off.
            None => staged.contents.network = Arc::clone(&self.contents.network),
        }
        staged.contents.missing_from(&self.contents, changed);
        self.contents.missing_from(&staged.contents, changed);
        self.contents = staged.contents;
        for name in &staged.answered {
            self.subscriptions.answer(name);
        }
    }
}
