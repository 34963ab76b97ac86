//! Runs the master and publishes its reports.

use std::collections::BTreeSet;

use kelson_sdk::{Backoff, Message, Problem, Slots, Span, Spec, Turn, Work, field, serde_json};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const REPORT: &str = "report";

/// The body of a master's message.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// How many workers the applications could use, including the busy ones.
    pub(crate) wanted: u32,
    /// The IDs of the worker tasks that run an executor or a driver.
    pub(crate) busy: BTreeSet<u64>,
}

/// Runs one Spark standalone master, which reports its demand for workers as the task message
/// `{"wanted": COUNT, "busy": [TASK_ID, ...]}`.
#[derive(Deserialize, JsonSchema)]
pub(crate) struct SparkMaster {
    /// Restart backoff.
    #[serde(default)]
    backoff: Backoff,
}

impl Spec for SparkMaster {
    /// A message of 4,096 bytes is stored and published.
    const KEPT_BYTES: u64 = 10_000;

    fn hear(workload: u64, turn: &mut Turn<'_>, said: &[Message]) {
        let parse = |it: &Message| Some((it.task, Report::deserialize(&it.body).ok()?));
        let stored = turn.read.kept::<(u64, Report)>(workload, REPORT);
        let last_sender = stored.ok().flatten().map_or(0, |(task, _)| task);
        // A replaced master's messages can arrive after those of its successor.
        if let Some(report) = said.iter().rev().find_map(parse)
            && report.0 >= last_sender
        {
            turn.keep(workload, REPORT, &report);
        }
    }

    fn tend(&self, work: &mut Work<'_, '_>) -> Result<(), String> {
        let slots = Slots::count(1).backoff(self.backoff);
        slots.healthy_after(Span(100)).keep(work);
        // The last report stays valid while the master restarts, because executors keep running.
        if let Some((_, report)) = work.kept::<(u64, Report)>(REPORT)? {
            work.publish(&report);
        }
        Ok(())
    }

    fn problems(&self, _: &serde_json::Value) -> Vec<Problem> {
        Vec::from_iter(self.backoff.problem(&field!(backoff)))
    }
}
