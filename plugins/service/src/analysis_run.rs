//! The canary analysis of the current step.
//!
//! *Flow:* once the step is reached, the scheduler stores a request, and the leader answers with
//! calls (`kernel/src/leader/canary.rs`). *Guarantees:* a report counts only for the run that asked
//! for it. Scaling and restarts of tasks keep the evidence.

use std::collections::BTreeSet;

use kelson_sdk::{Call, Health, Rollout, Span, Task, Work};
use serde::{Deserialize, Serialize};

use crate::analysis::{Analysis, parse_ppm};

/// The state key that the leader reads, and the verb of its reports.
pub(crate) const ANALYSIS: &str = "kelson.analysis";
const COMPARING: &str = "compares its error rate and latency with the old version's";
/// After this long without a verdict, the Service is reported as waiting for a user.
const SUSPEND_AFTER: Span = Span(300_000);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Tolerances {
    error_rate_ppm: u32,
    latency_ppm: u32,
    min_requests: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Outcome {
    Passed,
    Failed,
    Inconclusive,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Report {
    verdict: Outcome,
    cause: String,
    evidence: String,
    /// From this, the leader decides when to report again.
    requests: u64,
}

/// A request for an analysis, and the last report on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AnalysisRun {
    id: String,
    /// The end of the warm-up, in Unix milliseconds.
    since: u64,
    /// The generations of the new version's tasks.
    canary: BTreeSet<u64>,
    /// The generations of the good version's tasks.
    baseline: BTreeSet<u64>,
    tolerances: Tolerances,
    /// Whether the step waits for nothing else.
    is_due: bool,
    is_overdue: bool,
    report: Option<Report>,
}

impl AnalysisRun {
    pub(crate) fn new(analysis: &Analysis, step: usize, work: &Work<'_, '_>) -> Self {
        Self {
            id: format!("{}/{step}/{}", work.row.template_id, work.turn.now),
            since: work.turn.wall().saturating_add(analysis.warm_up.0),
            canary: BTreeSet::new(),
            baseline: BTreeSet::new(),
            tolerances: Tolerances {
                error_rate_ppm: parse_ppm(&analysis.max_error_rate_increase).unwrap_or(0),
                latency_ppm: parse_ppm(&analysis.max_latency_increase).unwrap_or(0),
                min_requests: analysis.min_requests,
            },
            is_due: false,
            is_overdue: false,
            report: None,
        }
    }

    /// Follows the tasks' generations. `due` is the end of the soak, if nothing else is awaited.
    pub(crate) fn update(
        &mut self,
        instances: &[&Task],
        due: Option<u64>,
        work: &mut Work<'_, '_>,
    ) {
        for task in instances.iter().filter(|it| it.is_live()) {
            if task.template_id == work.row.template_id {
                self.canary.insert(task.generation);
            } else if Some(task.template_id) == work.row.good_template_id {
                self.baseline.insert(task.generation);
            }
        }
        self.is_due = due.is_some_and(|it| work.has_passed(Span(0), it));
        self.is_overdue = due.is_some_and(|it| work.has_passed(SUSPEND_AFTER, it));
        if !self.is_due && self.outcome() != Some(Outcome::Failed) {
            self.report = None;
        }
    }

    /// Stores the leader's report. Returns whether its cause has changed.
    ///
    /// # Errors
    /// It is malformed, or its run is over.
    pub(crate) fn accept(&mut self, call: &Call) -> Result<bool, String> {
        let field = |name: &str| call.arguments.get(name).ok_or("the report is incomplete");
        if field("id")?.as_str() != Some(&self.id) || self.outcome() == Some(Outcome::Failed) {
            return Err("that analysis is over".to_owned());
        }
        let report = Report::deserialize(field("report")?).map_err(|it| it.to_string())?;
        let is_new = self
            .report
            .as_ref()
            .is_none_or(|it| it.cause != report.cause);
        self.report = Some(report);
        Ok(is_new)
    }

    pub(crate) fn outcome(&self) -> Option<Outcome> {
        self.report.as_ref().map(|it| it.verdict)
    }

    /// A predicate for a step or a generation, with the evidence.
    pub(crate) fn describe(&self) -> String {
        let Some(report) = &self.report else {
            return COMPARING.to_owned();
        };
        let result = match report.verdict {
            Outcome::Passed => "passed its analysis",
            Outcome::Failed => "failed its analysis",
            Outcome::Inconclusive => "has an inconclusive analysis",
        };
        format!("{result} ({}; {})", report.cause, report.evidence)
    }

    /// The state, reason and message of the step `at`, whose run may be about to start.
    pub(crate) fn status(
        run: Option<&Self>,
        at: &str,
    ) -> ((Health, Rollout), &'static str, String) {
        let what = format!("{at} {}", run.map_or(COMPARING.to_owned(), Self::describe));
        let waiting = match run.is_some_and(|it| it.is_overdue) {
            true => (Health::Suspended, Rollout::Paused),
            false => (Health::Progressing, Rollout::Progressing),
        };
        match run.and_then(Self::outcome) {
            Some(Outcome::Failed) => ((Health::Degraded, Rollout::Paused), "AnalysisFailed", what),
            Some(Outcome::Inconclusive) => {
                let advice = "it continues until there is a verdict, `kelson rollout promote` or `kelson rollout abort`";
                (waiting, "AnalysisInconclusive", format!("{what}; {advice}"))
            }
            Some(Outcome::Passed) => (
                (Health::Progressing, Rollout::Progressing),
                "Analyzing",
                what,
            ),
            None => (waiting, "Analyzing", what),
        }
    }
}
