//! Records restarts in place, and answers an agent that proposes one.
//!
//! A restart is accepted unless it is forbidden, or a replacement is both possible and better.

use kelson_model::agent::AgentState;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::restart::{RestartStage, Restarts};
use kelson_model::task::{
    CheckState, ExitCause, StopReason, TaskState, TaskStatus, is_manually_stopped,
};
use kelson_model::time::ClusterTime;

use super::failures::{cause_of, evidence};
use super::stop::order_stop;
use crate::context::Context;
use crate::object::Object;
use crate::record::EventClass;
use crate::state::{RestartPolicies, StartHold, State, counts_first_only, find_template};
use crate::tasks::TaskRef;

/// A task that was healthy for this long has shown that it can run on its node.
const ESTABLISHED_AFTER: Millis = Millis(10_000);

/// Records the restarts in a new status of a live task. For a proposal, returns the status to
/// record in its place, which is not terminal.
pub(crate) fn record_restarts(
    state: &mut State,
    context: &Context,
    status: &TaskStatus,
) -> Option<TaskStatus> {
    let (mut restarts, task) = (status.restarts.clone()?, state.tasks.get(status.task)?);
    let known = task.restarts().cloned().unwrap_or_default();
    let is_proposed = restarts.stage == RestartStage::Proposed;
    // The last status of a task omits a restart that never began.
    if !is_proposed && restarts.count < known.count {
        return None;
    }
    if is_proposed {
        restarts.stage = if restarts.count == known.count {
            known.stage
        } else if is_declined(state, task, status, context.now) {
            RestartStage::Declined
        } else {
            RestartStage::Accepted
        };
    }
    let is_accepted = restarts.stage == RestartStage::Accepted;
    // A held task gets no run order, so its agent would never learn that it must end the task.
    if !is_accepted && status.state.is_terminal() && state.start_hold(task).is_some() {
        return None;
    }
    if restarts != known {
        let mut draft = task.draft();
        draft.bump_assignment();
        if let added @ 1.. = restarts.accepted().saturating_sub(known.accepted()) {
            draft.set_attempts(attempts(task, &restarts, added), 0);
            // During an outage, the statuses between two runs never arrive.
            draft.set_health(CheckState::Unknown, None);
            draft.set_state(TaskState::Starting, context.now);
            let (name, count, reason) = (task.name(), restarts.accepted(), &restarts.reason);
            let message = format!("{name} restarts in place (restart {count}): {reason}");
            let event = context.event("TaskRestarted", Some(task.object()), message);
            // Only a proposal describes the run that failed.
            let exit = status.exit.as_ref().filter(|_| is_proposed);
            let cause = cause_of(exit, is_proposed && status.health == CheckState::Unhealthy);
            let (workload, failure) = (
                task.workload(),
                evidence(state, context, task, cause, exit, reason),
            );
            state.track_crash(context, &failure);
            state.push_failure(workload, failure);
            state.count_restarts(workload, added);
            state.push_event_as(EventClass::Failure, event);
            state.note_restarts(draft.as_ref(), added);
        }
        draft.set_restarts(restarts);
        state.put_task(draft);
    }
    if !is_proposed {
        return None;
    }
    let mut shown = status.clone();
    if is_accepted {
        // A scheduler would replace a task that is shown as unhealthy or stopping.
        (shown.state, shown.health, shown.pid) = (TaskState::Starting, CheckState::Unknown, None);
    } else {
        shown.state = TaskState::Stopping;
        if status.health == CheckState::Unhealthy {
            order_stop(state, context, status.task, StopReason::Unhealthy);
        }
    }
    Some(shown)
}

/// The failures of earlier tasks in the slot count until the agent resets its streak.
fn attempts(task: TaskRef<'_>, restarts: &Restarts, added: u32) -> u32 {
    match restarts.streak == restarts.count {
        true => task.attempts().saturating_add(added),
        false => restarts.streak.saturating_add(1),
    }
}

fn is_declined(state: &State, task: TaskRef<'_>, status: &TaskStatus, now: ClusterTime) -> bool {
    let policy = RestartPolicies::default().of(state, task);
    let Some((policy, object)) = policy.zip(state.object_of(task.workload())) else {
        return true;
    };
    let exit = status.exit.as_ref();
    if !policy.upstream.is_empty() && !is_upstream_ready(state, task, &policy.upstream) {
        return true;
    }
    if let Some(hold) = state.start_hold(task) {
        // A task that ran until now was never stopped by the old cluster.
        return matches!(hold, StartHold::Unmanaged(..))
            || exit.is_some_and(|it| it.cause.is_some());
    }
    let is_replaceable = is_replaceable(state, object, task);
    match exit.and_then(|it| it.cause) {
        Some(ExitCause::MachineRestarted) => false,
        Some(ExitCause::PortsTaken | ExitCause::MachineUnfit) => {
            is_replaceable || can_move(state, object, task)
        }
        // Replacing a sidecar would stop its whole group.
        _ if task.template() > 0 && counts_first_only(state, object) => false,
        _ => {
            let is_established = status
                .restarts
                .as_ref()
                .is_some_and(|it| it.count > 1 || it.streak == 0)
                || task
                    .healthy_since()
                    .is_some_and(|it| now.since(it) >= ESTABLISHED_AFTER);
            let has_run = exit.is_none_or(|it| it.has_run() == Some(true));
            // Drift detection and scripts rely on the terminal task that a manual kill leaves.
            is_replaceable && (!is_established || !has_run || is_manually_stopped(None, exit))
        }
    }
}

/// Whether a ready task of its workload has the address in a task's upstream variables.
fn is_upstream_ready(state: &State, task: TaskRef<'_>, prefix: &str) -> bool {
    let (variables, port_prefix) = (task.environment(), format!("{prefix}_PORT_"));
    let host = variables.get(&format!("{prefix}_HOST"));
    let ports = variables
        .iter()
        .filter(|(name, _)| name.starts_with(&port_prefix));
    let ports: Vec<u16> = ports.filter_map(|(_, it)| it.parse().ok()).collect();
    state.live_tasks_of(task.workload()).any(|other| {
        let agent = state.agents.get(&other.agent());
        other.id() != task.id()
            && other.is_ready()
            && other.stop().is_none()
            && ports.iter().all(|it| other.port_numbers().contains(it))
            && agent.is_some_and(|it| {
                it.state == AgentState::Ready && Some(&it.description.address) == host
            })
    })
}

fn can_move(state: &State, object: &Object, task: TaskRef<'_>) -> bool {
    let kind = state.template_reader(&object.key).kind;
    !kind.is_some_and(|it| it.is_per_agent())
        && find_template(object, task).is_some_and(|it| !it.has_local_data())
}

/// Whether its scheduler could launch the same version again, at least on the same agent.
fn is_replaceable(state: &State, object: &Object, task: TaskRef<'_>) -> bool {
    let target = match object.quarantined_generation() == object.generation {
        true => object.good_generation,
        false => object.generation,
    };
    let templates = |generation| object.generation_of(generation).map(|it| &it.template_ids);
    let is_current = templates(target).is_some_and(|target| {
        templates(task.generation()).map_or(target.contains(&task.template_id()), |it| it == target)
    });
    let (agent, seat) = (
        state.agents.get(&task.agent()),
        state.seats.get(task.seat()),
    );
    is_current
        && agent.is_some_and(|it| it.is_schedulable() && !it.is_overcommitted())
        && agent.is_some_and(|it| it.pressure().is_none() || state.is_bound_to(task.workload(), it))
        && seat.is_some_and(|it| !it.isolated.contains_key(&task.workload()))
        && !state.is_skipped(task.seat(), object)
        && state
            .exceeded_quota(&object.key.namespace, &Resources::default())
            .is_none()
}
