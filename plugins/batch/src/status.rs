//! Builds the status of a Job or CronJob.

use kelson_sdk::{Health, Rollout, Status};

use crate::dependencies::{Hold, LastRun};
use crate::ledger::ReconcilePass;
use crate::run::{Outcome, Run, RunActivity};

/// When the next run of a CronJob begins.
#[derive(Debug)]
pub(crate) enum NextRun {
    At(String),
    /// As soon as the active runs allow.
    Due,
    Never,
    /// Not before this time, which the clock had reached before it was set back.
    Behind(String),
    /// After its Environment has moved, or the move has ended.
    Paused,
    Held(Hold),
}

/// A health, a reason and a message.
type Summary = (Health, &'static str, String);

fn status(
    pass: &ReconcilePass<'_, '_, '_>,
    rollout: Rollout,
    (health, reason, message): Summary,
) -> Status {
    Status {
        generation: pass.work.row.generation,
        health,
        rollout,
        reason: reason.to_owned(),
        message,
    }
}

pub(crate) fn job_status(
    pass: &ReconcilePass<'_, '_, '_>,
    hold: Option<Hold>,
    activity: &[RunActivity],
) -> Status {
    let run = pass.ledger.runs.first().zip(activity.first());
    let summary = match (run, hold, &pass.ledger.last) {
        (Some((run, _)), ..) if pass.suspended_by().is_some() && run.verdict.is_none() => {
            describe_hold(&Hold::Suspended, pass)
        }
        (Some(_), ..) if pass.is_unplaceable => {
            (Health::Progressing, "Unplaceable", unplaceable(pass))
        }
        (Some((run, activity)), ..) => describe_run(run, *activity, pass),
        (None, Some(hold), _) => describe_hold(&hold, pass),
        (None, None, Some(last)) => describe_last_run(last),
        (None, None, None) => (Health::Progressing, "", String::new()),
    };
    let rollout = match summary.0 {
        Health::Healthy => Rollout::Complete,
        Health::Progressing => Rollout::Progressing,
        Health::Degraded | Health::Suspended => Rollout::Paused,
    };
    status(pass, rollout, summary)
}

/// A CronJob's rollout is complete as soon as it exists. It is Degraded while the last run of its
/// current version has failed.
pub(crate) fn cron_job_status(
    pass: &ReconcilePass<'_, '_, '_>,
    next: NextRun,
    activity: &[RunActivity],
) -> Status {
    let (mut health, mut reason, next) = match next {
        _ if pass.is_unplaceable => (Health::Degraded, "Unplaceable", unplaceable(pass)),
        NextRun::At(at) => (Health::Healthy, "", format!("next run at {at}")),
        NextRun::Due => (Health::Healthy, "", "the next run is due".to_owned()),
        NextRun::Paused => (
            Health::Healthy,
            "",
            "its schedule is paused for a move to another cluster".to_owned(),
        ),
        NextRun::Never => (
            Health::Healthy,
            "Complete",
            "its schedule has no more runs".to_owned(),
        ),
        NextRun::Behind(at) => (
            Health::Degraded,
            "ClocksBehind",
            format!(
                "the clock was set back: no run before {at}, unless it is deleted and re-created"
            ),
        ),
        NextRun::Held(hold) => match describe_hold(&hold, pass) {
            (Health::Progressing, _, text) => (Health::Healthy, "", format!("its next run {text}")),
            summary => summary,
        },
    };
    let mut parts = Vec::new();
    let runs = &pass.ledger.runs;
    if let Some((run, activity)) = runs.first().zip(activity.first()) {
        parts.push(describe_run(run, *activity, pass).2);
        parts.extend((runs.len() > 1).then(|| format!("{} more in progress", runs.len() - 1)));
    }
    if let Some(last) = &pass.ledger.last {
        let has_failed = last.verdict.outcome == Outcome::Failed;
        if has_failed && health == Health::Healthy && last.template_id == pass.work.row.template_id
        {
            (health, reason) = (Health::Degraded, "Failed");
        }
        parts.extend((has_failed || runs.is_empty()).then(|| describe_last_run(last).2));
    }
    let queued = pass.ledger.asked.as_ref().filter(|it| !it.may_lapse);
    let requesters = [
        queued.map(|it| &*it.by),
        pass.ledger.triggered.map(|_| "git"),
    ];
    let requesters = requesters.into_iter().flatten();
    parts.extend(requesters.map(|by| format!("a run requested by {by} is queued")));
    parts.push(next);
    status(pass, Rollout::Complete, (health, reason, parts.join("; ")))
}

fn unplaceable(pass: &ReconcilePass<'_, '_, '_>) -> String {
    let (run, shape) = (pass.ledger.begun, &pass.work.template.shape);
    format!("run {run} keeps running: no capacity for a successor of {shape}")
}

fn describe_last_run(last: &LastRun) -> Summary {
    let (health, reason, what) = match last.verdict.outcome {
        Outcome::Succeeded => (Health::Healthy, "Complete", "has succeeded"),
        Outcome::Failed => (Health::Degraded, "Failed", "has failed"),
        Outcome::Cancelled | Outcome::Replaced => (Health::Degraded, "Cancelled", "has ended"),
    };
    let (run, why) = (last.run, &last.verdict.message);
    (health, reason, format!("run {run} {what}: {why}"))
}

fn describe_hold(hold: &Hold, pass: &ReconcilePass<'_, '_, '_>) -> Summary {
    match hold {
        Hold::Suspended => {
            let by = pass.suspended_by().unwrap_or_default();
            (Health::Suspended, "Suspended", format!("suspended by {by}"))
        }
        Hold::Waits(name) => (Health::Progressing, "Waiting", format!("waits for {name}")),
        Hold::Circle(name) => {
            let text = format!("does not run: it has a dependency cycle with {name}");
            (Health::Degraded, "Circle", text)
        }
        Hold::Misses(name) => {
            let text = format!("waits for {name}, which is not in this namespace");
            (Health::Degraded, "NotFound", text)
        }
        Hold::Skipped(name) => {
            let text = format!("does not run: the outcome of {name} does not match `when`");
            (Health::Healthy, "Skipped", text)
        }
        Hold::Blocked(name) => {
            let text = format!("does not run until {name} has succeeded");
            (Health::Degraded, "Blocked", text)
        }
    }
}

fn describe_run(run: &Run, activity: RunActivity, pass: &ReconcilePass<'_, '_, '_>) -> Summary {
    let (number, tasks) = (run.number, pass.tasks_of(run));
    let mut text = match &run.verdict {
        Some(verdict) => format!("run {number} is stopping its tasks: {}", verdict.message),
        None => format!(
            "run {number}: {} of {} done",
            run.succeeded, run.completions
        ),
    };
    let shape = format!("waiting for {}", pass.work.template.shape);
    let counts = [
        (
            usize::try_from(run.failed).unwrap_or(0),
            "failed permanently",
        ),
        (activity.pausing, "pausing before a retry"),
        (activity.waiting, &shape),
    ];
    for (count, what) in counts.into_iter().filter(|(count, _)| *count > 0) {
        text += &format!(", {count} {what}");
    }
    if let Some(failure) = run.trouble.as_ref().filter(|_| run.verdict.is_none()) {
        text += &format!("; last failure: {failure}");
    }
    let cluster = pass.work.cluster;
    let is_unreachable = |agent: &u32| !cluster.is_reachable(*agent);
    let reason = if let Some(agent) = tasks.iter().map(|task| task.agent).find(is_unreachable) {
        text += &format!("; waiting for agt_{agent} to reconnect, or for `kelson agents gone`");
        "Unreachable"
    } else if run.verdict.is_some() {
        "Ending"
    } else if tasks.is_empty() && activity.pausing > 0 {
        "BackOff"
    } else if tasks.is_empty() && activity.waiting > 0 {
        "Waiting"
    } else {
        "Running"
    };
    (Health::Progressing, reason, text)
}
