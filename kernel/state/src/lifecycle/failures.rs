//! Decides which exits are failures and which launches are restarts, and records the evidence.

use kelson_model::feature::Feature;
use kelson_model::id::WorkloadId;
use kelson_model::task::{CheckState, Exit, ExitCause, StopReason, TaskState};
use kelson_model::text;
use kelson_model::workload_record::{FailureCause, TaskFailure};

use crate::context::Context;
use crate::state::{RestartPolicies, State, predecessor};
use crate::tasks::TaskRef;

/// Classifies the unplanned end of a run.
pub(super) fn cause_of(exit: Option<&Exit>, is_unhealthy: bool) -> FailureCause {
    match exit {
        Some(it) if it.cause.is_some_and(ExitCause::is_agent_loss) => FailureCause::NodeLost,
        Some(it) if it.oom => FailureCause::OutOfMemory,
        Some(_) | None if is_unhealthy => FailureCause::FailedCheck,
        Some(it) if it.has_run() == Some(false) => FailureCause::StartFailed,
        Some(_) | None => FailureCause::Exited,
    }
}

/// Why a task has failed; `None` if it is live, has completed or was stopped deliberately.
pub(super) fn failure_of(state: &State, task: TaskRef<'_>) -> Option<FailureCause> {
    let stop = task.stop().map(|it| it.reason);
    if !task.state().is_terminal() || stop.is_some_and(|it| it != StopReason::Unhealthy) {
        return None;
    }
    if stop.is_none() && task.state() == TaskState::Finished {
        // Status 0 is a failure only for a task that should keep running.
        RestartPolicies::default()
            .of(state, task)
            .filter(|it| !it.is_success_final)?;
    }
    Some(cause_of(
        task.exit(),
        stop.is_some() || task.health() == CheckState::Unhealthy,
    ))
}

/// The evidence of a failed run of `task`.
pub(super) fn evidence(
    state: &State,
    context: &Context,
    task: TaskRef<'_>,
    cause: FailureCause,
    exit: Option<&Exit>,
    message: &str,
) -> TaskFailure {
    let agent = state.agents.get(&task.agent());
    TaskFailure {
        index: context.index,
        at: context.wall,
        task: task.id(),
        slot: task.slot(),
        agent: task.agent(),
        agent_name: agent
            .map(|it| it.description.name.clone())
            .unwrap_or_default(),
        generation: task.generation(),
        cause,
        code: exit.and_then(|it| it.code),
        signal: exit.and_then(|it| it.signal),
        message: text::message(message),
        started_at: task.started_at(),
        restarts: task.total_restarts(),
    }
}

/// Counts a launch as a restart if it replaces a crashed task of the same version. Returns the
/// restarts that the new task inherits.
pub(super) fn count_replacement(
    state: &mut State,
    workload: WorkloadId,
    slot: u32,
    template_id: u64,
) -> u32 {
    let previous = predecessor(state, workload, slot, template_id)
        .filter(|it| it.template_id() == template_id && state.has(Feature::WorkloadRecords));
    let Some(previous) = previous else {
        return 0;
    };
    let total = previous.total_restarts();
    match failure_of(state, previous) {
        None if previous.state() == TaskState::Finished && previous.stop().is_none() => 0,
        Some(cause) if cause != FailureCause::NodeLost && !previous.is_refused() => {
            state.count_restarts(workload, 1);
            total.saturating_add(1)
        }
        Some(_) | None => total,
    }
}
