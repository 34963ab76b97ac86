//! Reports a workload's revisions, failures and rollback.

use kelson_model::alert::AlertSeverity;
use kelson_model::time::WallTime;
use kelson_model::view::Explanation;
use kelson_model::workload_record::{FailureRow, WorkloadRecordView, WorkloadRevision};

use super::wording::line;
use crate::object::Object;
use crate::state::State;

/// The reason of the alert for a workload whose requests fail.
pub const HIGH_ERROR_RATE: &str = "HighErrorRate";

/// `GET /v1/object/record`.
pub fn workload_record(state: &State, object: &Object) -> WorkloadRecordView {
    let revisions = object.history.iter().rev().map(|it| WorkloadRevision {
        generation: it.number,
        release: it.release(),
        info: it.info.clone(),
    });
    let failures = state.failures_of(object).iter().rev().map(|it| FailureRow {
        at: it.at.to_string(),
        task: it.task.to_string(),
        name: format!("{}.{}", object.key.name, it.slot),
        agent: it.agent.to_string(),
        agent_name: it.agent_name.clone(),
        generation: it.generation,
        cause: it.cause,
        code: it.code,
        signal: it.signal,
        message: it.message.clone(),
        started_at: it.started_at.map(|at| at.to_string()),
        is_retained: state.tasks.get(it.task).is_some(),
    });
    WorkloadRecordView {
        total_restarts: state.total_restarts(object),
        releases: object.releases(),
        revisions: revisions.collect(),
        failures: failures.collect(),
    }
}

/// Names a problem that a workload can have although its tasks pass their checks.
pub fn explain_symptom(state: &State, object: &Object, now: WallTime) -> Option<Explanation> {
    match state.alert(&object.key, AlertSeverity::Critical) {
        Some(alert) if alert.reason == HIGH_ERROR_RATE => {
            let message = "requests are failing; see `kelson timeline`".to_owned();
            Some(line(HIGH_ERROR_RATE, message))
        }
        _ => explain_restarts(state, object, now),
    }
}

/// Names a long-running task that keeps crashing, even if it is healthy in between.
pub fn explain_restarts(state: &State, object: &Object, now: WallTime) -> Option<Explanation> {
    state.failures_of(object).iter().rev().find_map(|failure| {
        // The task of a new version starts again at 0 restarts.
        let task = state.newest_of_slot(object.workload?, failure.slot)?;
        if task.state().is_terminal() || task.total_restarts() <= failure.restarts {
            return None;
        }
        let end = state.crash_loop_end(object, task, failure);
        end.filter(|end| now < *end)?;
        let seconds = failure.run_length()? / 1000;
        let (name, count) = (task.name(), task.total_restarts());
        let message = format!(
            "{name} has restarted {count} times, last after {seconds} s ({})",
            failure.message
        );
        Some(line("Restarting", message))
    })
}

/// Explains a rollback.
pub fn explain_rollback(object: &Object) -> Option<Explanation> {
    let status = &object.rollback.as_ref()?.status;
    Some(line(
        "RolledBack",
        format!("{status}; this lasts until git has a new release"),
    ))
}
