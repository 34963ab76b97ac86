//! The history of runs shown to users. No scheduling decision depends on it.

use kelson_sdk::Work;
use serde::{Deserialize, Serialize};

use crate::run::{Outcome, Run, Verdict};
use crate::schedule::utc;

/// The history's storage key.
pub(crate) const HISTORY: &str = "history";

/// Recent runs, oldest first, and lifetime totals.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct History {
    /// How many runs have succeeded, and how many have failed.
    succeeded: u64,
    failed: u64,
    /// The total duration of successful runs, in ms.
    took_ms: u64,
    items: Vec<RunRecord>,
}

/// A run, or scheduled times that had none. Times are in RFC 3339.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct RunRecord {
    run: Option<u64>,
    /// `running`, `ending`, an outcome, `skipped` or `missed`.
    state: String,
    by: String,
    planned: Option<String>,
    /// The last of several consecutive times without a run.
    until: Option<String>,
    began: Option<String>,
    ended: Option<String>,
    took_ms: Option<u64>,
    succeeded: u32,
    failed: u32,
    message: String,
    /// The task whose log explains it, such as `tsk_7`.
    task: Option<String>,
}

impl RunRecord {
    /// The record of a run that is active, or that has ended with this outcome.
    fn from_run(run: &Run, outcome: Option<Outcome>) -> Self {
        let (state, message) = match &run.verdict {
            Some(verdict) => ("ending", verdict.message.clone()),
            None => ("running", run.trouble.clone().unwrap_or_default()),
        };
        Self {
            run: Some(run.number),
            state: state.to_owned(),
            by: run.reason.by.clone(),
            planned: run.reason.planned.map(utc),
            began: Some(utc(run.began)),
            succeeded: run.succeeded,
            failed: run.failed,
            message,
            task: run.log_task(outcome).map(|id| format!("tsk_{id}")),
            ..Self::default()
        }
    }
}

impl History {
    pub(crate) fn write(mut self, max: u32, work: &mut Work<'_, '_>) {
        let max = usize::try_from(max).unwrap_or(usize::MAX);
        // The newest failures keep up to half of the places, however many runs follow them.
        let failures = self.items.iter().filter(|it| it.state == "failed").count();
        let mut unprotected = failures.saturating_sub(max / 2);
        let mut surplus = self.items.len().saturating_sub(max);
        self.items.retain(|record| {
            let is_failure = record.state == "failed";
            let is_dropped = surplus > 0 && (!is_failure || unprotected > 0);
            surplus -= usize::from(is_dropped);
            unprotected -= usize::from(is_dropped && is_failure);
            !is_dropped
        });
        work.keep(HISTORY, &self);
    }

    /// Adds a run that has ended at this cluster time and wall time.
    pub(crate) fn add_run(&mut self, run: &Run, verdict: &Verdict, now: u64, wall: u64) {
        let took = now.saturating_sub(run.since);
        let state = match verdict.outcome {
            Outcome::Succeeded => {
                self.succeeded += 1;
                self.took_ms += took;
                "succeeded"
            }
            Outcome::Failed => {
                self.failed += 1;
                "failed"
            }
            Outcome::Cancelled => "cancelled",
            Outcome::Replaced => "replaced",
        };
        self.items.push(RunRecord {
            state: state.to_owned(),
            ended: Some(utc(wall)),
            took_ms: Some(took),
            message: verdict.message.clone(),
            ..RunRecord::from_run(run, Some(verdict.outcome))
        });
    }

    /// Records a range of scheduled times without a run. Consecutive ranges with the same reason
    /// are merged.
    pub(crate) fn add_gap(&mut self, state: &str, by: &str, [first, last]: [u64; 2], why: &str) {
        match self.items.last_mut() {
            Some(known) if known.state == state && known.message == why => {
                known.until = Some(utc(last));
            }
            _ => self.items.push(RunRecord {
                state: state.to_owned(),
                by: by.to_owned(),
                planned: Some(utc(first)),
                until: (last != first).then(|| utc(last)),
                message: why.to_owned(),
                ..RunRecord::default()
            }),
        }
    }

    /// Adds the active runs and sorts all records by their due time.
    pub(crate) fn with(mut self, runs: &[Run]) -> Self {
        self.items
            .extend(runs.iter().map(|run| RunRecord::from_run(run, None)));
        let due = |record: &RunRecord| record.planned.clone().or(record.began.clone());
        self.items.sort_by_cached_key(due);
        self
    }
}
