//! Finds the ports on which a workload serves, by which the reconciler times a Route's switch.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_state::endpoints::Readiness;
use kelson_state::object::Object;
use kelson_state::{RowKey, State};

use crate::network::autoscaled::serves_from_zero;

/// The names of the ports with an endpoint that gets traffic. Those of older generations are
/// included only while one of the newest has none, so that the scan usually ends at the first task.
/// A workload that has scaled to zero serves all of its ports.
pub(super) fn served_ports(state: &State, object: &Object) -> Vec<String> {
    if let Some(generation) = object
        .target_generation()
        .filter(|_| object.is_idle() && serves_from_zero(object))
    {
        let ports = generation.templates.iter().flat_map(|it| &it.ports);
        return Vec::from_iter(BTreeSet::from_iter(ports.map(|it| it.name.clone())));
    }
    let is_running = |it: &_| object.has_ports() && state.counts_of(*it).running > 0;
    let Some(workload) = object.workload.filter(is_running) else {
        return Vec::new();
    };
    let templates = object
        .history
        .last()
        .into_iter()
        .flat_map(|it| &it.templates);
    let declared: BTreeSet<&String> = templates
        .flat_map(|it| &it.ports)
        .map(|it| &it.name)
        .collect();
    let mut served = BTreeSet::new();
    for task in state.live_tasks_of(workload) {
        if matches!(
            Readiness::for_task(state, task),
            Some(Readiness::Ready | Readiness::Presumed)
        ) {
            served.extend(task.named_ports().map(|(name, _)| name));
            if declared.is_subset(&served) {
                return declared.into_iter().cloned().collect();
            }
        }
    }
    served.into_iter().cloned().collect()
}

/// The objects whose served ports the changed tasks in `keys` may have altered. A task's readiness
/// does not touch its object's row.
pub(super) fn changed_objects(
    before: Option<&State>,
    state: &State,
    keys: &[RowKey],
) -> Vec<RowKey> {
    let mut workloads = BTreeSet::new();
    for key in keys {
        if let RowKey::Task(id) = key {
            let task = state.tasks.get(*id).or_else(|| before?.tasks.get(*id));
            let task = task.filter(|it| !it.port_numbers().is_empty());
            workloads.extend(task.map(|it| it.workload()));
        }
    }
    let changed = workloads.into_iter().filter_map(|workload| {
        let object = state.object_of(workload)?;
        let known = before.and_then(|it| Some(served_ports(it, it.object_of(workload)?)));
        (known != Some(served_ports(state, object)))
            .then(|| RowKey::Object(Arc::new(object.key.clone())))
    });
    changed.collect()
}
