//! Keeps the routing table in step with the catalog, and maintains the backends.
//!
//! *Guarantees*: an endpoint change touches only its service. Connections and ejections survive a
//! change of Routes.

use std::collections::HashMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use kelson_agent_catalog::{Caller, Catalog, Changed, Ejection, Watch, is_overloaded};
use kelson_model::discovery::{ScopedName, Service};
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_model::route::ROUTE;
use kelson_model::template::Protocol;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::balancer::{PortRef, Upstream, UpstreamKey};
use crate::dialer::Dialer;
use crate::rule::Route;
use crate::shared::Shared;
use crate::table::Table;

const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Updater {
    catalog: Catalog,
    watch: Watch,
    dialer: Dialer,
    shared: Arc<Shared>,
    /// Each with the upstreams that it uses.
    routes: HashMap<ScopedName, (Route, Vec<(ScopedName, UpstreamKey)>)>,
    upstreams: HashMap<ScopedName, HashMap<UpstreamKey, Arc<Upstream>>>,
}

impl Updater {
    /// Builds the first table, so that no request meets an empty one.
    pub(crate) fn new(catalog: Catalog, dialer: Dialer, shared: Arc<Shared>) -> Self {
        let mut watch = catalog.watch();
        watch.take();
        let mut updater = Self {
            catalog,
            watch,
            dialer,
            shared,
            routes: HashMap::new(),
            upstreams: HashMap::new(),
        };
        updater.rebuild();
        updater
    }

    pub(crate) async fn run(mut self) {
        let (mut sweeps, mut probes) = (interval(SWEEP_INTERVAL), JoinSet::new());
        sweeps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut flushing = self.shared.is_flushing.subscribe();
        loop {
            tokio::select! {
                changed = self.watch.next() => self.apply(&changed),
                true = async { flushing.wait_for(|it| *it).await.is_ok() } => {
                    let changed = self.watch.take();
                    self.apply(&changed);
                    self.shared.is_flushing.send_replace(false);
                }
                _ = sweeps.tick() => self.sweep(&mut probes),
                Some(_) = probes.join_next() => {}
            }
        }
    }

    fn apply(&mut self, changed: &Changed) {
        match changed.routes.is_empty() {
            true => changed.services.iter().for_each(|it| self.refresh(it)),
            false => self.rebuild(),
        }
        let ejections = self.catalog.ejections();
        for entry in changed
            .services
            .iter()
            .filter_map(|it| self.catalog.service(it))
        {
            let ports = entry
                .endpoints
                .iter()
                .flat_map(|it| it.ports.iter().map(|port| it.target(port)));
            self.shared
                .forwarder
                .streams
                .abort(ports.filter(|it| ejections.get(*it) == Some(Ejection::Dead)));
        }
    }

    fn rebuild(&mut self) {
        let (mut unused, mut known) = (take(&mut self.upstreams), take(&mut self.routes));
        let mut upstream = |service: ScopedName, key: UpstreamKey| {
            let kept = unused.get_mut(&service).and_then(|it| it.remove(&key));
            let entry = self
                .upstreams
                .entry(service.clone())
                .or_default()
                .entry(key);
            Arc::clone(entry.or_insert_with_key(|key| {
                kept.unwrap_or_else(|| Arc::new(Upstream::new(self.catalog.meter(&service), key)))
            }))
        };
        let mut table = Table::default();
        for (name, spec) in self.catalog.routes() {
            let unchanged = known.remove(&name).filter(|it| it.0.spec == spec);
            let (route, used) = unchanged.unwrap_or_else(|| {
                let mut used = Vec::new();
                let route = Route::new(
                    &name,
                    spec,
                    &self.shared.recorder,
                    &mut |service: ScopedName, key: UpstreamKey| {
                        used.push((service.clone(), key.clone()));
                        upstream(service, key)
                    },
                );
                (route, used)
            });
            for (service, key) in &used {
                upstream(service.clone(), key.clone());
            }
            table.insert(&name, &route);
            self.routes.insert(name, (route, used));
        }
        // Requests that have matched the old table may be held until these have an endpoint.
        for (service, upstreams) in &mut unused {
            for (key, upstream) in
                upstreams.extract_if(|_, it| it.holds() && it.backends().is_empty())
            {
                self.upstreams
                    .entry(service.clone())
                    .or_default()
                    .insert(key, upstream);
            }
        }
        self.upstreams.keys().for_each(|it| self.refresh(it));
        self.shared.table.store(Arc::new(table));
        self.shared.tcp.table_changed.send_replace(());
        // Requests that have matched the old table still need these backends.
        for upstream in unused.values().flat_map(HashMap::values) {
            upstream.backends().iter().for_each(|it| it.pool.retire());
        }
    }

    fn refresh(&self, service: &ScopedName) {
        for (key, upstream) in self.upstreams.get(service).into_iter().flatten() {
            if let PortRef::Remote(addresses) = &key.port {
                let route = ObjectKey::new(ROUTE, service.namespace.clone(), &service.name);
                // Retries tell backends apart by their tasks, so these get IDs that no task has.
                let nodes = (0..=u64::MAX).rev().zip(addresses);
                let nodes = nodes.map(|(id, it)| ((TaskId(id), *it, *it), 0));
                upstream.replace(&Dialer(None), &Arc::new(route), nodes);
                continue;
            }
            let (entry, network) = (self.catalog.service(service), self.catalog.network());
            let subset = entry
                .iter()
                .flat_map(|it| &it.subsets)
                .find(|it| Some(&it.label) == key.subset.as_ref());
            let all = entry
                .iter()
                .filter(|_| key.subset.is_none())
                .flat_map(|it| it.ready());
            let ready = all.chain(
                entry
                    .iter()
                    .zip(subset)
                    .flat_map(|(it, subset)| it.members(subset)),
            );
            // A Route can name a workload that does not exist, whose kind is then unknown.
            let kind = entry.as_ref().map_or("Service", |it| &it.service.kind);
            let workload = Arc::new(ObjectKey::new(
                kind,
                service.namespace.clone(),
                &service.name,
            ));
            let holder = entry
                .as_ref()
                .map(|it| &it.service)
                .filter(|it| self.may_hold(it, key));
            let autoscaled = holder.and_then(|it| it.autoscaled.as_ref());
            upstream.set_holding(
                autoscaled.is_some(),
                autoscaled.is_some_and(|it| it.scales_to_zero),
            );
            let before = upstream.backends();
            upstream.replace(
                &self.dialer,
                &workload,
                ready.filter_map(|endpoint| {
                    let mut ports = endpoint
                        .ports
                        .iter()
                        .filter(|it| it.protocol == Protocol::Tcp);
                    let port = ports.find(|it| key.port.matches(&it.name, it.service_port))?;
                    let direct = self.dialer.0.as_ref().and(network.direct(endpoint));
                    let location = (
                        endpoint.task,
                        endpoint.target(port),
                        direct
                            .and(endpoint.direct_target(port))
                            .or_else(|| network.target(endpoint, port))?,
                    );
                    Some((location, endpoint.generation))
                }),
            );
            let ejections = self.catalog.ejections();
            let backends = upstream.backends();
            if subset.is_some_and(|it| it.is_elected_primary()) {
                let deposed = before
                    .iter()
                    .filter(|old| backends.iter().all(|it| it.task != old.task));
                self.shared
                    .forwarder
                    .streams
                    .abort(deposed.map(|it| it.address));
            }
            let ignored = is_overloaded(backends.iter().map(|it| ejections.get(it.address)))
                .then_some(Ejection::Silent);
            for backend in backends.iter() {
                backend.set_probed(
                    ejections
                        .get(backend.address)
                        .filter(|it| Some(*it) != ignored),
                );
            }
        }
    }

    /// A new task need not join a subset, so requests for one are not held.
    fn may_hold(&self, service: &Service, key: &UpstreamKey) -> bool {
        let mut ports = service.autoscaled.iter().flat_map(|it| &it.ports);
        key.subset.is_none()
            && ports.any(|it| {
                key.port.matches(&it.name, it.service)
                    && self.catalog.may_hold(Caller::Ingress, service, it.bound)
            })
    }

    fn sweep(&mut self, probes: &mut JoinSet<()>) {
        self.upstreams.retain(|_, upstreams| {
            for (_, unused) in upstreams.extract_if(|_, it| Arc::strong_count(it) == 1) {
                unused.backends().iter().for_each(|it| it.pool.retire());
            }
            !upstreams.is_empty()
        });
        self.shared.forwarder.streams.forget_closed();
        let upstreams = self.upstreams.values().flat_map(HashMap::values);
        let failing = upstreams.filter_map(|all| {
            all.backends()
                .iter()
                .find(|it| it.fails_tls())
                .map(|it| it.task)
        });
        self.shared.tls_failures.send_replace(failing.collect());
        for upstream in self.upstreams.values().flat_map(HashMap::values) {
            for backend in upstream.backends().iter() {
                backend.pool.close_expired();
                if backend.claim_probe() {
                    let backend = Arc::clone(backend);
                    probes.spawn(async move { backend.probe().await });
                }
            }
        }
    }
}
