//! Decides when a version is good, and when it has failed.
//!
//! *Guarantees:* every decision follows from the rows, so it survives a leader change.
//! *Caveats:* a full, unfit or unreachable agent is no evidence against a version, so a rollout
//! that waits for one is not rolled back.

use kelson_sdk::{Backoff, Health, Rollout, Span, Status, Task, Work};

/// Declares the previous version good if all tasks run it and are available, because none was
/// recorded under `onFailure: pause` or by an earlier release.
pub(crate) fn adopt_running_version(work: &mut Work<'_, '_>, min_healthy: Span) {
    if work.row.good_generation.is_none()
        && let Some(newest) = work.tasks.iter().max_by_key(|it| it.generation)
        && newest.template_id != work.row.template_id
        && work.tasks.iter().all(|it| {
            it.template_id == newest.template_id
                && it.is_working()
                && it
                    .proved_at(min_healthy.0)
                    .is_some_and(|at| at <= work.turn.now)
        })
        && work
            .turn
            .read
            .spec(work.row.id, newest.generation)
            .is_some()
    {
        work.turn
            .set_good_generation(work.row.id, newest.generation);
    }
}

/// Declares the newest generation good once its rollout is complete, unless no task runs it.
pub(crate) fn record_good_generation(work: &mut Work<'_, '_>) {
    let row = &work.row;
    if row.good_generation != Some(row.generation)
        && work
            .status()
            .is_some_and(|it| it.rollout == Rollout::Complete)
        && work
            .tasks
            .iter()
            .any(|it| it.template_id == row.template_id && it.is_working())
    {
        work.turn.set_good_generation(row.id, row.generation);
    }
}

/// Quarantines the newest generation if it has failed and another version is good.
pub(crate) fn quarantine_if_failed(work: &mut Work<'_, '_>, deadline: Span) -> bool {
    if work
        .row
        .good_template_id
        .is_none_or(|it| it == work.row.template_id)
    {
        return false;
    }
    let Some((reason, cause)) = failure(work, deadline) else {
        return false;
    };
    let (id, generation) = (work.row.id, work.row.generation);
    work.turn.quarantine(id, generation, reason);
    work.turn
        .note(id, format!("rolling back generation {generation}: {cause}"));
    true
}

/// The reason and the description of the newest version's failure, if any.
fn failure(work: &mut Work<'_, '_>, deadline: Span) -> Option<(&'static str, String)> {
    let (name, cluster) = (work.name(), work.cluster);
    let mut progress_at = work.row.generation_since;
    let mut slowest: Option<&Task> = None;
    for task in work.tasks.iter().copied() {
        if task.template_id != work.row.template_id
            || task.is_refused()
            || !cluster.is_reachable(task.agent)
        {
            continue;
        }
        if is_crash_looping(task, work.turn.now) {
            let end = work.turn.read.end_of(task.id);
            let end = end.map(|it| format!(": {it}")).unwrap_or_default();
            return Some((
                "CrashLoop",
                format!("{name}.{} keeps failing{end}", task.slot),
            ));
        }
        if task.is_working() {
            progress_at = progress_at.max(task.healthy_since.unwrap_or(0));
        } else if task.is_live() && slowest.is_none_or(|it| task.state_since < it.state_since) {
            slowest = Some(task);
        }
    }
    let task = slowest?;
    work.has_passed(deadline, progress_at.max(task.state_since))
        .then(|| {
            (
                "ProgressDeadline",
                format!("{name}.{} did not become healthy in time", task.slot),
            )
        })
}

fn is_crash_looping(task: &Task, now: u64) -> bool {
    let has_ended = task.state.is_terminal();
    let has_failed = has_ended && !task.is_stop_asked && !task.is_agent_lost;
    let until = if has_ended { task.state_since } else { now };
    task.attempts.saturating_sub((!has_failed).into()) >= Backoff::LOOP
        && task
            .healthy_since
            .is_none_or(|it| until.saturating_sub(it) < Backoff::STEADY)
}

/// Reports the status of the good generation's tasks as the rollback of the `failed` one.
pub(crate) fn report(work: &mut Work<'_, '_>, failed: u64) {
    let tasks = work.status().map_or("", |it| &it.message);
    let message = format!(
        "generation {failed} failed and was rolled back; generation {} runs: {tasks}",
        work.row.generation
    );
    work.say(Status {
        generation: failed,
        health: Health::Degraded,
        rollout: Rollout::RolledBack,
        reason: "RolledBack".to_owned(),
        message,
    });
}
