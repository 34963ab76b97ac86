//! The metrics of AgentPools, and the latest result that they are read from.

use std::time::{Duration, Instant};

use kelson_model::metrics;
use kelson_model::pool::PoolSize;
use parking_lot::Mutex;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tokio::sync::Semaphore;

use super::workloads::Labels;
use super::{Number, register};

/// A result is reused for this many times as long as it took to compute.
const REUSE_FACTOR: u32 = 20;
/// The longest time for which a result is reused.
const MAX_REUSE: Duration = Duration::from_secs(60);
/// The age up to which a result stands in for one that is not ready.
const MAX_AGE: Duration = Duration::from_secs(300);

/// The latest sizes of the pools.
pub(crate) struct PoolCache {
    latest: Mutex<Option<Computed>>,
    /// Held while the sizes are computed.
    pub(crate) computing: Semaphore,
}

struct Computed {
    sizes: Vec<PoolSize>,
    at: Instant,
    took: Duration,
}

impl Default for PoolCache {
    fn default() -> Self {
        Self {
            latest: Mutex::default(),
            computing: Semaphore::new(1),
        }
    }
}

impl PoolCache {
    pub(crate) fn store(&self, sizes: Vec<PoolSize>, took: Duration) {
        let at = Instant::now();
        *self.latest.lock() = Some(Computed { sizes, at, took });
    }

    /// The latest result, if it is too early to compute another.
    pub(crate) fn fresh(&self) -> Option<Vec<PoolSize>> {
        self.younger_than(|took| (took * REUSE_FACTOR).min(MAX_REUSE))
    }

    /// The latest result, unless it is too old to act on.
    pub(crate) fn recent(&self) -> Option<Vec<PoolSize>> {
        self.younger_than(|_| MAX_AGE)
    }

    fn younger_than(&self, limit: impl Fn(Duration) -> Duration) -> Option<Vec<PoolSize>> {
        let latest = self.latest.lock();
        let usable = latest
            .as_ref()
            .filter(|it| it.at.elapsed() < limit(it.took));
        usable.map(|it| it.sizes.clone())
    }
}

pub(super) fn read(sizes: &[PoolSize]) -> Registry {
    let mut registry = Registry::default();
    let [needed, ready, pending, unneeded] = [
        metrics::POOL_NEEDED_NODES,
        metrics::POOL_READY_NODES,
        metrics::POOL_PENDING_TASKS,
        metrics::POOL_NODE_UNNEEDED,
    ]
    .map(|definition| {
        register(
            &mut registry,
            definition,
            Family::<Labels, Number>::default(),
        )
    });
    for size in sizes {
        let labels = vec![
            ("namespace", size.pool.namespace.to_string()),
            ("pool", size.pool.name.clone()),
        ];
        needed.get_or_create(&labels).set(size.needed);
        ready.get_or_create(&labels).set(size.ready);
        pending.get_or_create(&labels).set(size.pending_tasks);
        for agent in &size.unneeded {
            let mut labels = labels.clone();
            labels.push(("agent", agent.clone()));
            unneeded.get_or_create(&labels).set(1);
        }
    }
    registry
}
