//! What is wrong with an object now.

use std::path::Path;
use std::time::Duration;

use kelson_model::agent::AgentState;
use kelson_model::autoscale::{ScaleDecision, ScaleReason};
use kelson_model::config::ConfigKind;
use kelson_model::declared::{SourceSpec, declares_source, is_for_reconciler};
use kelson_model::discovery::ScopedName;
use kelson_model::object::Health;
use kelson_model::report::ObjectStatus;
use kelson_model::task::TaskState;
use kelson_model::view::Explanation;
use kelson_state::endpoints::slot_of;
use kelson_state::object::Object;
use kelson_state::report::{line, network_condition_of};
use kelson_state::{State, TaskRef};

/// A rollout may have to stop a workload's only task before it starts the next.
const ROLLOUT_TOLERANCE: Duration = Duration::from_secs(30);
/// Proxies hold requests for this long while a task starts from zero.
const ACTIVATION_TOLERANCE: Duration = Duration::from_secs(30);
/// The bound of a planned switchover.
const SWITCHOVER_TOLERANCE: Duration = Duration::from_secs(3);

/// A workload that has served cannot serve now, or its requests fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outage {
    pub(super) reason: &'static str,
    /// For how long it may be part of a planned operation.
    pub(super) tolerance: Duration,
}

/// Whether a status needs attention.
pub(super) fn is_degraded(status: &ObjectStatus) -> bool {
    // These repeat the health of other objects, which have their own alerts.
    let is_derived = is_for_reconciler(&status.kind)
        || status.kind == "Route" && status.reason.as_deref() == Some("NoEndpoints");
    !is_derived
        && match status.health {
            Health::Degraded | Health::Missing | Health::Unknown => true,
            Health::Healthy | Health::Progressing | Health::Suspended => false,
        }
}

/// Finds a misspelled receiver before an outage depends on it.
pub(super) fn unknown_receiver(
    state: &State,
    object: &Object,
    local: &Path,
) -> Option<Explanation> {
    let spec = declares_source(&object.key.kind).then(|| SourceSpec::from_spec(&object.spec));
    let mut names = spec?.ok()?.notify.into_iter().map(|it| it.to);
    let name = names.find(|it| {
        !state.config.contains_key(&ConfigKind::Receiver.key(it)) && !local.join(it).is_dir()
    })?;
    let message = format!("there is no receiver {name:?}; add it with `kelson config set`");
    Some(line("UnknownReceiver", message))
}

/// Whether a workload is expected to have a ready task at all times.
pub(super) fn is_long_running(object: &Object) -> bool {
    match object.key.kind.as_str() {
        "Service" | "Daemon" | "Stateful" => true,
        "Job" | "CronJob" => false,
        _ => object.has_ports(),
    }
}

/// The outage of a workload whose generation `served` was the last to be healthy.
pub(super) fn outage(
    state: &State,
    object: &Object,
    status: &ObjectStatus,
    served: u64,
) -> Option<Outage> {
    let workload = object.workload.filter(|_| !object.is_removed)?;
    let is_stopped = status.tasks.desired == 0
        && (status.health == Health::Suspended || object.key.kind == "Service");
    if status.health == Health::Healthy || is_stopped {
        return None;
    }
    let serving = || {
        let tasks = state.live_tasks_of(workload);
        tasks.filter(|it| is_serving(state, object, *it))
    };
    let service = state.services.get(&ScopedName::from_key(&object.key));
    let service = service.filter(|it| it.workload == workload);
    let mut primaries = (service.into_iter().flat_map(|it| &it.subsets))
        .filter(|(label, _)| label.rsplit('-').next() == Some("primary"));
    let (reason, tolerance) = if serving().next().is_none() {
        match is_activating(state, object) {
            true => ("Unavailable", ACTIVATION_TOLERANCE),
            false => ("Unavailable", Duration::ZERO),
        }
    } else if matches!(object.status.reason.as_str(), "Electing" | "NoPrimary")
        || primaries.any(|(_, it)| !serving().any(|task| it.slots.contains(&slot_of(task))))
    {
        ("NoPrimary", SWITCHOVER_TOLERANCE)
    } else {
        return None;
    };
    let is_rolling_out = served != object.generation && status.health != Health::Degraded;
    let tolerance = match is_rolling_out {
        true => ROLLOUT_TOLERANCE,
        false => tolerance,
    };
    Some(Outage { reason, tolerance })
}

/// Whether the autoscaler has just asked for its first tasks.
fn is_activating(state: &State, object: &Object) -> bool {
    object.scale.as_ref().is_some_and(|scale| {
        let age = Duration::from_millis(state.time.since(scale.since).0);
        let is_first = |it: &ScaleDecision| it.ready == 0 && it.reason != ScaleReason::Unreachable;
        age < ACTIVATION_TOLERANCE && scale.last.as_ref().is_some_and(is_first)
    })
}

fn is_serving(state: &State, object: &Object, task: TaskRef<'_>) -> bool {
    let agent = state.agents.get(&task.agent());
    let is_sidecar = slot_of(task) != task.slot();
    task.state() == TaskState::Running
        && task.is_ready()
        && task.stop().is_none()
        && !is_sidecar
        && agent.is_some_and(|it| it.state == AgentState::Ready)
        && (task.port_numbers().is_empty() || network_condition_of(state, object, task).is_none())
}
