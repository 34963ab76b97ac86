//! IsolateWorkload: hides a workload that makes its scheduler fail, so that the others proceed.
//!
//! The scheduler still sees the workload's rows, so its tasks and state remain. It does not see the
//! specification or the task messages, and cannot set the status. A workload that is being removed
//! is hidden entirely, since its row alone triggers the removal.

use kelson_model::code::Code;
use kelson_model::id::WorkloadId;
use kelson_model::request::Refusal;
use kelson_scheduler_api::SeatId;

use crate::context::Context;
use crate::record::WorkloadFailure;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Isolates a workload, or releases it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolateWorkload {
    /// The seat that schedules it.
    pub seat: SeatId,
    /// The workload.
    pub workload: WorkloadId,
    /// How the scheduler fails. `None` releases the workload.
    pub failure: Option<WorkloadFailure>,
}

impl IsolateWorkload {
    /// The limit per seat. With more failing workloads, the scheduler as a whole counts as failing.
    pub const MAX_PER_SEAT: usize = 100;
}

form!(IsolateWorkload {
    seat,
    workload,
    failure
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &IsolateWorkload,
) -> Result<Reply, Refusal> {
    let (seat, workload) = (&command.seat, command.workload);
    let Some(failure) = &command.failure else {
        release(state, context, seat, workload);
        return Ok(context.done(None));
    };
    let framework = state.frameworks.get(&seat.framework);
    let is_active = framework.is_some_and(|it| it.component.as_ref() == Some(&failure.component));
    let object = state.failed_object(seat, workload, failure);
    let Some(key) = object.filter(|_| is_active).map(|it| it.key.clone()) else {
        let message = format!("the workload or the component of {seat} changed after the failure");
        return Err(refusal(Code::NoSuchObject, message, "the turn is retried"));
    };
    state.isolate(seat, workload, failure);
    let message = format!(
        "{key} is isolated because its scheduler fails: {}",
        failure.error
    );
    state.push_event(context.event("SchedulerFailed", Some(&key), message));
    Ok(context.done(None))
}

/// Ends the isolation of a workload, if it is isolated.
pub(super) fn release(state: &mut State, context: &Context, seat: &SeatId, workload: WorkloadId) {
    if state.end_isolation(seat, workload)
        && let Some(key) = state.object_of(workload).map(|it| it.key.clone())
    {
        let message = format!("{key} is no longer isolated");
        state.push_event(context.event("IsolationEnded", Some(&key), message));
    }
}
