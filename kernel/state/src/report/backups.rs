//! Backups in the status of objects.
//!
//! A problem degrades the BackupStore. The owner of the data only gets a reason, so that an outage
//! of the store holds no rollout.

use kelson_model::backup_status::BackupStatus;
use kelson_model::cluster::CLUSTER;
use kelson_model::object::{Health, ObjectKey, RolloutState};
use kelson_model::view::Explanation;

use crate::state::State;

pub(super) fn store_health(
    state: &State,
    key: &ObjectKey,
) -> (Health, Option<String>, Option<String>, Option<RolloutState>) {
    let degraded = |it: Explanation| (Health::Degraded, Some(it.reason), Some(it.message), None);
    let spec = match state.backup_store(&key.namespace, &key.name) {
        Ok(spec) => spec,
        Err(message) => return degraded(explanation("Invalid", message)),
    };
    let users = state
        .backup_statuses()
        .filter(|it| it.object.namespace == key.namespace && it.store == key.name);
    let mut problems = users.filter_map(|status| {
        explain_series(status)
            .map(|it| explanation(&it.reason, format!("{}: {}", status.object, it.message)))
    });
    let problem = explain_repository(state, key).or_else(|| problems.next());
    problem.map_or((Health::Healthy, None, Some(spec.url), None), degraded)
}

/// The first problem with the backups of an object's data.
pub fn explain_backups(state: &State, key: &ObjectKey) -> Option<Explanation> {
    let problem = state
        .backups
        .get(key)?
        .series
        .values()
        .find_map(explain_series);
    problem.or_else(|| explain_repository(state, key).filter(|_| key.kind == CLUSTER))
}

fn explain_repository(state: &State, key: &ObjectKey) -> Option<Explanation> {
    let repository = &state.backups.get(key)?.repository;
    let error = repository
        .scrub_error
        .as_ref()
        .or(repository.error.as_ref())?;
    Some(explanation("StoreFailed", error.clone()))
}

fn explain_series(status: &BackupStatus) -> Option<Explanation> {
    let (reason, what) = match (&status.error, status.due) {
        (Some(error), _) => ("BackupFailed", format!("failed: {error}")),
        (None, Some(due)) if status.late => ("BackupLate", format!("was due at {due}")),
        _ => return explain_test(status),
    };
    Some(explanation(
        reason,
        format!("the backup of {} {what}", status.subject()),
    ))
}

fn explain_test(status: &BackupStatus) -> Option<Explanation> {
    let test = &status.test;
    let (reason, what) = match (&test.error, &test.waiting) {
        (Some(error), _) => ("BackupTestFailed", format!("failed: {error}")),
        (None, Some(why)) if test.late => ("BackupTestLate", format!("is late: {why}")),
        _ => return None,
    };
    Some(explanation(
        reason,
        format!("the restore test of {} {what}", status.subject()),
    ))
}

fn explanation(reason: &str, message: String) -> Explanation {
    Explanation {
        reason: reason.to_owned(),
        message,
    }
}
