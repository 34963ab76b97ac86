//! Picks the task for a request: a service by weight, then round robin over its ready endpoints.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize};

use arc_swap::{ArcSwap, ArcSwapOption};
use kelson_agent_catalog::{HoldQueue, ServiceMeter};
use kelson_model::cluster_move::IngressNode;
use kelson_model::discovery::ScopedName;
use kelson_model::id::TaskId;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::route;
use kelson_model::route_filters::BackendTls;
use kelson_trust::BackendConnector;
use tokio::sync::Notify;

use crate::backend_health::{Backend, Location};
use crate::dialer::Dialer;

/// 2^32 divided by the golden ratio. Its multiples spread evenly over any run of requests.
const GOLDEN_STEP: u32 = 0x9E37_79B9;

/// One way to use a service.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct UpstreamKey {
    pub(crate) port: PortRef,
    pub(crate) subset: Option<String>,
    pub(crate) tls: Option<BackendTls>,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum PortRef {
    Name(String),
    /// The port at the virtual IP, as a URL has it.
    Number(u16),
    /// These addresses of another cluster's ingress, instead of a service.
    Remote(Vec<SocketAddr>),
}

impl PortRef {
    pub(crate) fn matches(&self, name: &str, service_port: Option<u16>) -> bool {
        match self {
            Self::Name(wanted) => name == wanted,
            Self::Number(wanted) => service_port == Some(*wanted),
            Self::Remote(_) => false,
        }
    }
}

/// Where a request goes.
pub(crate) enum Pick<'a> {
    Backend(Arc<Backend>),
    /// It has no endpoint, and holds requests.
    Idle(&'a Upstream),
}

/// Finds or creates an upstream.
pub(crate) type Upstreams<'a> = dyn FnMut(ScopedName, UpstreamKey) -> Arc<Upstream> + 'a;

/// The ready endpoints of one port of a service.
pub(crate) struct Upstream {
    backends: ArcSwap<Vec<Arc<Backend>>>,
    workload: ArcSwapOption<ObjectKey>,
    turn: AtomicUsize,
    tls: Option<Result<BackendConnector, String>>,
    pub(crate) meter: Arc<ServiceMeter>,
    /// Whether its service is autoscaled, has this port, and allows the ingress.
    holds: AtomicBool,
    scales_to_zero: AtomicBool,
    /// Whether a held request has timed out since it last had an endpoint.
    pub(crate) is_stalled: AtomicBool,
    pub(crate) changed: Notify,
    pub(crate) queue: Arc<HoldQueue>,
}

impl Upstream {
    pub(crate) fn new(meter: Arc<ServiceMeter>, key: &UpstreamKey) -> Self {
        let tls = key
            .tls
            .as_ref()
            .map(|it| BackendConnector::new(it, &meter.name().host_name()));
        Self {
            tls,
            meter,
            backends: ArcSwap::default(),
            workload: ArcSwapOption::default(),
            turn: AtomicUsize::default(),
            holds: AtomicBool::default(),
            scales_to_zero: AtomicBool::default(),
            is_stalled: AtomicBool::default(),
            changed: Notify::new(),
            queue: Arc::default(),
        }
    }

    pub(crate) fn holds(&self) -> bool {
        self.holds.load(Relaxed)
    }

    /// Held requests notice it at the next [`Self::replace`].
    pub(crate) fn set_holding(&self, holds: bool, scales_to_zero: bool) {
        self.holds.store(holds, Relaxed);
        self.scales_to_zero.store(holds && scales_to_zero, Relaxed);
    }

    /// Whether it gets its weight without an endpoint. If it fails to start, one request at a time
    /// keeps trying to wake it.
    fn keeps_share(&self) -> bool {
        self.scales_to_zero.load(Relaxed)
            && self.backends.load().is_empty()
            && (!self.is_stalled.load(Relaxed) || self.meter.held() == 0)
    }

    pub(crate) fn backends(&self) -> Arc<Vec<Arc<Backend>>> {
        self.backends.load_full()
    }

    /// The backends for a held request, or `None` if there is neither one nor a reason to wait.
    pub(crate) fn candidates(&self) -> Option<Vec<(TaskId, Arc<Backend>)>> {
        let backends = self.backends.load();
        let healthy = backends.iter().filter(|it| !it.is_ejected());
        let mut all = Vec::from_iter(healthy.map(|it| (it.task, Arc::clone(it))));
        if all.is_empty() {
            // In turn, because one that refuses connections is always the least busy.
            all.extend(self.next(&|_| true).map(|it| (it.task, it)));
        }
        (self.holds() || !all.is_empty()).then_some(all)
    }

    /// Sets the endpoints and their generations, and closes the idle connections of removed ones.
    pub(crate) fn replace(
        &self,
        dialer: &Dialer,
        workload: &Arc<ObjectKey>,
        endpoints: impl Iterator<Item = (Location, u64)>,
    ) {
        self.workload.store(Some(Arc::clone(workload)));
        let before = self.backends();
        let mut gone: HashMap<_, _> = before
            .iter()
            .map(|it| ((it.task, it.address, it.target), it))
            .collect();
        let backends = endpoints.map(|(location, generation)| {
            let known = gone.remove(&location).cloned();
            known.unwrap_or_else(|| {
                Arc::new(Backend::new(
                    location,
                    Arc::clone(workload),
                    generation,
                    self.tls.clone(),
                    Arc::clone(&self.meter),
                    dialer.clone(),
                ))
            })
        });
        self.backends.store(Arc::new(backends.collect()));
        gone.values().for_each(|it| it.pool.retire());
        self.is_stalled
            .fetch_and(self.backends.load().is_empty(), Relaxed);
        self.changed.notify_waiters();
    }

    pub(crate) fn next(&self, is_eligible: &dyn Fn(&Backend) -> bool) -> Option<Arc<Backend>> {
        let backends = self.backends.load();
        let first = self
            .turn
            .fetch_add(1, Relaxed)
            .checked_rem(backends.len())?;
        let (earlier, later) = backends.split_at_checked(first)?;
        let (skipped, found) = later
            .iter()
            .chain(earlier)
            .enumerate()
            .find(|(_, it)| is_eligible(it))?;
        // Otherwise the successor of an ejected backend would get its share too.
        if skipped > 0 {
            self.turn.fetch_add(skipped, Relaxed);
        }
        Some(Arc::clone(found))
    }
}

/// The weighted upstreams of a rule.
pub(crate) struct Balancer {
    targets: Vec<(u64, Arc<Upstream>)>,
    position: AtomicU32,
    /// The same for rejected requests, which must not shift the split of the others.
    rejected: AtomicU32,
}

impl Balancer {
    pub(crate) fn new(targets: Vec<(u64, Arc<Upstream>)>) -> Self {
        Self {
            targets,
            position: AtomicU32::default(),
            rejected: AtomicU32::default(),
        }
    }

    pub(crate) fn for_backends(
        namespace: &Namespace,
        backends: impl Iterator<Item = route::Backend>,
        subset: Option<&String>,
        tls: Option<&BackendTls>,
        upstreams: &mut Upstreams<'_>,
    ) -> Self {
        let targets = backends.filter(|it| it.weight > 0).map(|it| {
            let service = ScopedName {
                namespace: namespace.clone(),
                name: it.service,
            };
            let key = UpstreamKey {
                port: PortRef::Name(it.port),
                subset: subset.cloned(),
                tls: tls.cloned(),
            };
            (u64::from(it.weight), upstreams(service, key))
        });
        Self::new(targets.collect())
    }

    /// Balances over the ingress nodes to which a Route has moved, each at its `port`.
    pub(crate) fn for_nodes(
        route: &ScopedName,
        nodes: &[IngressNode],
        port: impl Fn(&IngressNode) -> Option<u16>,
        upstreams: &mut Upstreams<'_>,
    ) -> Self {
        let address = |it: &IngressNode| Some(SocketAddr::new(it.address, port(it)?));
        let key = UpstreamKey {
            port: PortRef::Remote(nodes.iter().filter_map(address).collect()),
            subset: None,
            tls: None,
        };
        Self::new(vec![(1, upstreams(route.clone(), key))])
    }

    /// The backend with this affinity cookie, unless it is ejected.
    pub(crate) fn find(&self, cookie: &[u8]) -> Option<Arc<Backend>> {
        self.targets.iter().find_map(|(_, upstream)| {
            let backends = upstream.backends.load();
            backends
                .iter()
                .find(|it| it.cookie.as_bytes() == cookie && !it.is_ejected())
                .cloned()
        })
    }

    /// Like [`Self::pick`], but a service that has scaled to zero keeps its share, and any
    /// autoscaled service is better than none.
    pub(crate) fn pick_or_hold(&self, tried: &[TaskId]) -> Option<Pick<'_>> {
        let targets = self.targets.iter();
        if tried.is_empty()
            && self.targets.len() > 1
            && targets.clone().any(|it| it.1.keeps_share())
        {
            let is_healthy = |it: &Backend| !it.is_ejected();
            let usable = targets.clone().filter(|(_, it)| {
                it.keeps_share() || it.backends.load().iter().any(|it| is_healthy(it))
            });
            if let Some(upstream) = by_weight(usable, &self.position) {
                return Some(
                    upstream
                        .next(&is_healthy)
                        .map_or(Pick::Idle(upstream), Pick::Backend),
                );
            }
        }
        let idle = || by_weight(targets.filter(|it| it.1.holds()), &self.position).map(Pick::Idle);
        self.pick(tried).map(Pick::Backend).or_else(idle)
    }

    /// The upstream of a backend, if it holds requests.
    pub(crate) fn holder_of(&self, backend: &Backend) -> Option<&Upstream> {
        let mut upstreams = self.targets.iter().map(|it| &*it.1);
        upstreams.find(|it| it.holds() && Arc::ptr_eq(&it.meter, &backend.meter))
    }

    /// The upstream of a backend, if its queue has requests that must not be overtaken.
    pub(crate) fn pacer_of(&self, backend: &Arc<Backend>) -> Option<&Upstream> {
        let mut upstreams = self.targets.iter().map(|it| &*it.1);
        upstreams.find(|it| {
            it.queue.is_pacing() && it.backends.load().iter().any(|it| Arc::ptr_eq(it, backend))
        })
    }

    /// Prefers backends that are neither ejected nor `tried`, but uses any rather than none.
    pub(crate) fn pick(&self, tried: &[TaskId]) -> Option<Arc<Backend>> {
        self.pick_among(&|it| !it.is_ejected() && !tried.contains(&it.task))
            .or_else(|| self.pick_among(&|it| !it.is_ejected()))
            .or_else(|| self.pick_among(&|it| !it.is_dead() && !tried.contains(&it.task)))
            .or_else(|| self.pick_among(&|it| !tried.contains(&it.task)))
            .or_else(|| self.pick_among(&|_| true))
    }

    /// The workload of a request that reaches no task, by weight.
    pub(crate) fn intended(&self) -> Option<Arc<ObjectKey>> {
        by_weight(self.targets.iter(), &self.rejected)?
            .workload
            .load_full()
    }

    fn pick_among(&self, is_eligible: &dyn Fn(&Backend) -> bool) -> Option<Arc<Backend>> {
        if let [(_, only)] = self.targets.as_slice() {
            return only.next(is_eligible);
        }
        let usable = self
            .targets
            .iter()
            .filter(|(_, it)| it.backends.load().iter().any(|it| is_eligible(it)));
        by_weight(usable, &self.position)?.next(is_eligible)
    }
}

fn by_weight<'a>(
    usable: impl Iterator<Item = &'a (u64, Arc<Upstream>)> + Clone,
    position: &AtomicU32,
) -> Option<&'a Upstream> {
    let total: u64 = usable.clone().map(|(weight, _)| weight).sum();
    let mut point = (u64::from(position.fetch_add(GOLDEN_STEP, Relaxed)) * total) >> 32;
    for (weight, upstream) in usable {
        match point.checked_sub(*weight) {
            Some(rest) => point = rest,
            None => return Some(upstream),
        }
    }
    None
}
