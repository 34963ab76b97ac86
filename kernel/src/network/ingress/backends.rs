//! Whether the backends of a Route can serve requests.

use kelson_model::discovery::ScopedName;
use kelson_model::object::Health;
use kelson_model::quantity::Millis;
use kelson_model::route::{Backend, RouteSpec};
use kelson_model::template::Protocol;
use kelson_model::time::ClusterTime;
use kelson_scheduling::explain::connection::explain_connection;
use kelson_state::State;
use kelson_state::endpoints::{Readiness, ports_of};
use kelson_state::object::Object;
use kelson_state::policy::owners_of;
use kelson_trust::BackendConnector;

use super::condition::Condition;
use crate::network::autoscaled::serves_from_zero;

/// A source reports which objects are waiting only after it has applied the others.
const GRACE: Millis = Millis(5_000);

/// Why a backend gets no requests, if so.
pub(super) fn check(
    state: &State,
    now: ClusterTime,
    route: &Object,
    backend: &Backend,
) -> Option<Condition> {
    let Backend { service, port, .. } = backend;
    let namespace = &route.key.namespace;
    let missing = |message| {
        let source = route.source.as_ref().and_then(|it| state.sources.get(it));
        let mut waiting = source
            .into_iter()
            .flat_map(|it| &it.kept)
            .filter(|it| it.reason.is_waiting());
        let is_expected = now < route.generation_since.after(GRACE)
            || waiting.any(|it| it.object.namespace == *namespace && it.object.name == *service);
        let health = if is_expected {
            Health::Progressing
        } else {
            Health::Degraded
        };
        Some(Condition(health, "NoBackend", message))
    };
    let name = ScopedName {
        namespace: namespace.clone(),
        name: service.clone(),
    };
    let Some(workload) = state.service(&name).filter(|it| !it.is_removed) else {
        return missing(format!(
            "namespace \"{namespace}\" has no workload {service:?} with ports"
        ));
    };
    let templates = workload
        .history
        .last()
        .into_iter()
        .flat_map(|it| &it.templates);
    let mut ports = templates.flat_map(|it| &it.ports);
    if !ports.any(|it| it.name == *port && it.protocol != Some(Protocol::Udp)) {
        return missing(format!("{} has no TCP port {port:?}", workload.key));
    }
    let tasks = workload
        .workload
        .into_iter()
        .flat_map(|it| state.live_tasks_of(it));
    let mut ready =
        tasks.filter(|task| Readiness::for_task(state, *task) == Some(Readiness::Ready));
    if serves_from_zero(workload)
        || ready.any(|task| ports_of(workload, task).iter().any(|it| it.name == *port))
    {
        return check_policy(state, route, workload, port);
    }
    let status = &workload.status;
    let has_tasks = workload
        .workload
        .is_some_and(|it| state.counts_of(it).live > 0);
    let health = match status.health {
        _ if status.generation != workload.generation => Health::Progressing,
        // Scaled to zero on purpose, which must not fail a revision.
        Health::Healthy | Health::Suspended if !has_tasks => Health::Suspended,
        Health::Degraded | Health::Missing => Health::Degraded,
        Health::Healthy | Health::Suspended | Health::Progressing | Health::Unknown => {
            Health::Progressing
        }
    };
    let message = format!(
        "{} has no ready endpoint; see `kelson why {}/{service} -n {namespace}`",
        workload.key, workload.key.kind
    );
    Some(Condition(health, "NoEndpoints", message))
}

/// Probes are exempt from network policy, so they do not show that it denies an ingress.
fn check_policy(state: &State, route: &Object, workload: &Object, port: &str) -> Option<Condition> {
    owners_of(state, workload).first()?;
    let to = format!("{}:{port}", workload.key.name);
    let (_, lines) = explain_connection(state, route, &to.parse().ok()?);
    let denial = lines.iter().find(|it| it.reason == "InboundDenied")?;
    let cause = lines.iter().find(|it| it.reason == "NoTunnel");
    let fix = cause.map_or("add {ingress: true}", |it| it.message.as_str());
    let message = format!(
        "an ingress cannot connect to {to}: {}; {fix}",
        denial.message
    );
    Some(Condition(Health::Degraded, "DeniedByPolicy", message))
}

/// Reports a `backendTls.ca` that ingress nodes cannot read.
pub(super) fn check_tls(spec: &RouteSpec) -> Option<Condition> {
    let settings = spec.rules.iter().filter_map(|it| it.backend_tls.as_ref());
    let why = settings
        .filter(|it| it.ca.is_some())
        .find_map(|it| BackendConnector::new(it, "backend").err())?;
    Some(Condition(Health::Degraded, "BadCertificate", why))
}

/// Reports a `subset` that a healthy backend does not have.
pub(super) fn check_subsets(state: &State, route: &Object, spec: &RouteSpec) -> Option<Condition> {
    let rules = spec
        .rules
        .iter()
        .flat_map(|rule| rule.targets().map(|it| (it, &rule.subset)));
    let tcp = spec
        .tcp
        .iter()
        .flat_map(|rule| rule.targets().map(|it| (it, &rule.subset)));
    rules.chain(tcp).find_map(|(backend, label)| {
        let label = label.as_ref()?;
        let name = ScopedName::from_key(&route.key).sibling(&backend.service);
        let (workload, record) = state.service(&name).zip(state.services.get(&name))?;
        (workload.status.health == Health::Healthy && !record.subsets.contains_key(label)).then(
            || {
                let message = format!(
                    "{} has no subset {label:?}; `kelson endpoints {}` lists them",
                    workload.key, name.name
                );
                Condition(Health::Degraded, "NoBackend", message)
            },
        )
    })
}
