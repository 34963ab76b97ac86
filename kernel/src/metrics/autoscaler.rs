//! The autoscaler's latest evaluations, for `/metrics` and `kelson why`.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use kelson_model::id::WorkloadId;
use kelson_model::metrics;
use kelson_scheduling::autoscale::Evaluation;
use kelson_state::State;
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::workloads::{Labels, labels};
use super::{Number, count, register};

#[derive(Default)]
pub(crate) struct AutoscalerMetrics {
    latest: Mutex<BTreeMap<WorkloadId, Evaluation>>,
    pub(crate) passes: Counter,
    pub(crate) decisions: Counter,
}

impl AutoscalerMetrics {
    /// The evaluations of the active workloads; empty except on the leader.
    pub(crate) fn latest(&self) -> MutexGuard<'_, BTreeMap<WorkloadId, Evaluation>> {
        self.latest.lock()
    }

    pub(super) fn read(&self, state: &State) -> Registry {
        let mut registry = Registry::default();
        let (to, latest) = (&mut registry, self.latest().clone());
        register(to, metrics::AUTOSCALE_PASSES, self.passes.clone());
        register(to, metrics::AUTOSCALE_DECISIONS, self.decisions.clone());
        register(to, metrics::AUTOSCALE_ACTIVE_WORKLOADS, Number::default())
            .set(count(latest.len()));
        let [current, min, max, missing, wanted] = [
            metrics::AUTOSCALE_TASKS,
            metrics::AUTOSCALE_MIN_TASKS,
            metrics::AUTOSCALE_MAX_TASKS,
            metrics::AUTOSCALE_METRICS_MISSING,
            metrics::AUTOSCALE_WANTED_TASKS,
        ]
        .map(|definition| register(to, definition, Family::<Labels, Number>::default()));
        let values = Family::<Labels, Gauge<f64, AtomicU64>>::default();
        register(to, metrics::AUTOSCALE_VALUE, values.clone());
        for (object, scale) in state
            .autoscaled()
            .filter_map(|it| Some((it, it.scale.as_ref()?)))
        {
            let own = labels(&object.key, None);
            current.get_or_create(&own).set(scale.count.into());
            min.get_or_create(&own).set(scale.policy.min.into());
            max.get_or_create(&own).set(scale.policy.max.into());
            missing
                .get_or_create(&own)
                .set(scale.condition.is_some().into());
            let evaluation = object.workload.and_then(|it| latest.get(&it));
            for input in evaluation.iter().flat_map(|it| &it.inputs) {
                let own = labels(&object.key, Some(("metric", &input.metric.to_string())));
                wanted.get_or_create(&own).set(input.wanted.into());
                values.get_or_create(&own).set(input.value as f64 / 1000.0);
            }
        }
        registry
    }
}
