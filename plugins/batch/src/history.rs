//! What people are told of earlier runs. Nothing is decided by it.

use kelson_sdk::Work;
use serde::{Deserialize, Serialize};

use crate::run::{Outcome, Run, Verdict};
use crate::schedule::utc;

/// Under which name it is kept.
pub(crate) const HISTORY: &str = "history";

/// The last runs, the oldest first, and the sum of all.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct History {
    /// How many runs have succeeded, and how many have failed.
    succeeded: u64,
    failed: u64,
    /// How long those that have succeeded took together, in ms.
    took_ms: u64,
    items: Vec<Record>,
}

/// A run, or instants of a schedule that had none. Times are RFC 3339.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Record {
    run: Option<u64>,
    /// `running`, `ending`, an outcome, `skipped` or `missed`.
    state: String,
    by: String,
    planned: Option<String>,
    /// Of several instants in a row without a run, the last.
    until: Option<String>,
    began: Option<String>,
    ended: Option<String>,
    took_ms: Option<u64>,
    succeeded: u32,
    failed: u32,
    message: String,
}

impl Record {
    /// Of a run that has not ended.
    fn of(run: &Run) -> Self {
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
            ..Self::default()
        }
    }
}

impl History {
    pub(crate) fn write(mut self, most: u32, work: &mut Work<'_, '_>) {
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        self.items.drain(..self.items.len().saturating_sub(most));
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
        self.items.push(Record {
            state: state.to_owned(),
            ended: Some(utc(wall)),
            took_ms: Some(took),
            message: verdict.message.clone(),
            ..Record::of(run)
        });
    }

    /// Adds what was due from one instant until another and had no run. Those in a row are one
    /// record.
    pub(crate) fn add_gap(&mut self, state: &str, by: &str, [first, last]: [u64; 2], why: &str) {
        match self.items.last_mut() {
            Some(known) if known.state == state && known.message == why => {
                known.until = Some(utc(last));
            }
            _ => self.items.push(Record {
                state: state.to_owned(),
                by: by.to_owned(),
                planned: Some(utc(first)),
                until: (last != first).then(|| utc(last)),
                message: why.to_owned(),
                ..Record::default()
            }),
        }
    }

    /// The same with the runs that are under way, all in the order in which they were due.
    pub(crate) fn with(mut self, runs: &[Run]) -> Self {
        self.items.extend(runs.iter().map(Record::of));
        let due = |record: &Record| record.planned.clone().or(record.began.clone());
        self.items.sort_by_cached_key(due);
        self
    }
}
