//! The commands of a Job or CronJob: `run`, `cancel`, `suspend`, `resume` and the query `history`.

use kelson_sdk::serde_json::{Value, json};
use kelson_sdk::{Call, Health, Reads, Rollout, Status, Turn, Workload};

use crate::cron_job::{Concurrency, PAUSED};
use crate::history::{HISTORY, History};
use crate::ledger::{LEDGER, Ledger};
use crate::policy::Policy;
use crate::run::{Outcome, Reason, truncate_message};
use crate::{dependencies, outputs};

/// The kind, which decides whether a manual run may overlap another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkloadKind {
    Job,
    CronJob(Concurrency),
}

/// Records a command in the ledger. The next pass executes it.
pub(crate) fn call(
    policy: &Policy,
    kind: WorkloadKind,
    row: &Workload,
    turn: &mut Turn<'_>,
    call: &Call,
) -> Result<Value, String> {
    let mut ledger: Ledger = turn.read.kept(row.id, LEDGER)?.unwrap_or_default();
    // In a full turn, the ledger may have been committed without the reply.
    if ledger.call == call.id {
        return Ok(json!({"message": "is already in the requested state"}));
    }
    let by = truncate_message(&call.caller);
    let message = match call.verb.as_str() {
        "run" => {
            let is_suspended = policy.suspend || ledger.suspended_by.is_some();
            if kind == WorkloadKind::Job && is_suspended {
                return Err("it is suspended: resume it first".to_owned());
            }
            if turn.read.kept::<bool>(row.id, PAUSED)? == Some(true) {
                return Err("it is moving to another cluster: run it there afterwards".to_owned());
            }
            let is_alone = matches!(
                kind,
                WorkloadKind::Job | WorkloadKind::CronJob(Concurrency::Forbid)
            );
            if let Some(run) = ledger.runs.first().filter(|_| is_alone) {
                let number = run.number;
                return Err(format!(
                    "run {number} is still in progress: wait for it, or cancel it"
                ));
            }
            if ledger.asked.is_some() {
                return Err("a previously requested run has not started yet".to_owned());
            }
            let given = call.arguments.get("parameters").map(outputs::read);
            let parameters = given
                .transpose()
                .map_err(|it| format!("invalid parameters: {it}"))?;
            let parameters = parameters.unwrap_or_default();
            dependencies::check_size(&parameters)?;
            ledger.asked = Some(Reason {
                by,
                planned: (kind != WorkloadKind::Job).then(|| turn.wall()),
                parameters,
                ..Reason::default()
            });
            if kind == WorkloadKind::Job {
                // Set the status now, so that a waiting client does not mistake the previous run's
                // result for this one's.
                let status = Status {
                    generation: row.generation,
                    health: Health::Progressing,
                    rollout: Rollout::Progressing,
                    reason: "Waiting".to_owned(),
                    message: format!("run {} was requested", ledger.begun + 1),
                };
                turn.set_status(row.id, status);
            }
            match ledger.runs.is_empty() {
                true => format!("starts run {}", ledger.begun + 1),
                false => "starts a run as soon as possible".to_owned(),
            }
        }
        "cancel" => {
            let waiting = (ledger.asked.take(), ledger.triggered.take());
            if matches!(waiting, (None, None)) && ledger.runs.is_empty() {
                return Err("it has no run in progress".to_owned());
            }
            for run in &mut ledger.runs {
                run.end(Outcome::Cancelled, &format!("cancelled by {by}"));
            }
            "cancels the runs in progress".to_owned()
        }
        "suspend" => {
            ledger.suspended_by = Some(by);
            "is suspended".to_owned()
        }
        "resume" if policy.suspend => {
            return Err("its manifest sets `suspend: true`: change that in git".to_owned());
        }
        "resume" => match ledger.suspended_by.take() {
            Some(_) => "is resumed".to_owned(),
            None => "was not suspended".to_owned(),
        },
        other => {
            return Err(format!(
                "unknown command '{other}': expected run, cancel, suspend or resume"
            ));
        }
    };
    ledger.call = call.id;
    turn.keep(row.id, LEDGER, &ledger);
    Ok(json!({"message": message}))
}

pub(crate) fn query(row: &Workload, read: Reads<'_>, verb: &str) -> Result<Value, String> {
    if verb != "history" {
        return Err(format!("unknown command '{verb}': expected history"));
    }
    let ledger: Ledger = read.kept(row.id, LEDGER)?.unwrap_or_default();
    let history: History = read.kept(row.id, HISTORY)?.unwrap_or_default();
    Ok(json!(history.with(&ledger.runs)))
}
