//! The metrics of workloads and alerts. They are rebuilt for each scrape, so a deleted object
//! leaves no series.

use kelson_model::metrics;
use kelson_model::object::ObjectKey;
use kelson_state::{State, report};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::{Number, register};

pub(super) type Labels = Vec<(&'static str, String)>;

pub(super) fn labels(key: &ObjectKey, extra: Option<(&'static str, &str)>) -> Labels {
    let own = [
        ("namespace", key.namespace.as_str()),
        ("kind", &key.kind),
        ("workload", &key.name),
    ];
    let all = own.into_iter().chain(extra);
    all.map(|(name, value)| (name, value.to_owned())).collect()
}

pub(super) fn read(state: &State) -> Registry {
    let mut registry = Registry::default();
    let [health, desired, healthy, firing] = [
        metrics::WORKLOAD_HEALTH,
        metrics::WORKLOAD_DESIRED_TASKS,
        metrics::WORKLOAD_HEALTHY_TASKS,
        metrics::ALERT_FIRING,
    ]
    .map(|definition| {
        register(
            &mut registry,
            definition,
            Family::<Labels, Number>::default(),
        )
    });
    let restarts = register(
        &mut registry,
        metrics::WORKLOAD_RESTARTS,
        Family::<Labels, Counter>::default(),
    );
    for object in state.objects.values().filter(|it| it.workload.is_some()) {
        let status = report::object_status(state, object);
        let current = labels(&object.key, Some(("health", &status.health.to_string())));
        health.get_or_create(&current).set(1);
        let labels = labels(&object.key, None);
        desired.get_or_create(&labels).set(status.tasks.desired);
        healthy.get_or_create(&labels).set(status.tasks.healthy);
        restarts
            .get_or_create(&labels)
            .inc_by(status.total_restarts);
    }
    for alert in state.alerts.values().flatten() {
        let labels = labels(&alert.object, Some(("severity", alert.severity.as_str())));
        firing.get_or_create(&labels).set(1);
    }
    registry
}
