//! Defines the input of a review and computes its overall verdict.

use kelson_model::id::Revision;
use kelson_model::preview::{CutConnection, Preview, StopOf, Waiting};
use kelson_model::source::Fault;
use kelson_model::task::StopReason;

use crate::plan::{Plan, Step, StepKind};
use crate::render::FileContents;

/// Everything known about a change before it is merged.
#[derive(Debug, Clone, Copy)]
pub struct Review<'a> {
    /// The source's name.
    pub source: &'a str,
    /// Absent for a working tree.
    pub revision: Option<&'a Revision>,
    /// The errors, including policy denials.
    pub errors: &'a [Fault],
    /// The warnings, including those of policies.
    pub warnings: &'a [Fault],
    /// The planned changes to objects.
    pub plan: &'a Plan,
    /// The predicted changes to tasks, if the schedulers were run.
    pub preview: Option<&'a Preview>,
    /// The contents of the changed files.
    pub texts: &'a FileContents,
}

impl<'a> Review<'a> {
    /// A one-line summary of the plans of one commit, most severe first. It contains no untrusted
    /// text.
    pub fn verdict(all: &[Self]) -> String {
        let sum = |count: fn(Self) -> usize| {
            let counts = all.iter().map(|it| count(*it));
            counts.fold(0, usize::saturating_add)
        };
        let errors = sum(|it| it.errors.len());
        let concerns = [
            (errors, "error", ""),
            (sum(|it| it.plan.holds.len()), "hold", ""),
            (sum(|it| it.waiting().len()), "workload", " would wait"),
            (
                sum(|it| it.evictions().count()),
                "task",
                " would be evicted",
            ),
            (sum(Self::cut_count), "connection", " would be cut"),
            (sum(Self::removal_count), "object", " would be removed"),
            (
                sum(|it| it.warnings.len() + it.network_warnings().count()),
                "warning",
                "",
            ),
        ];
        let concerns = concerns.into_iter().filter(|(count, ..)| *count > 0);
        let concerns = concerns.map(|(count, noun, rest)| {
            format!("{count} {noun}{}{rest}", if count == 1 { "" } else { "s" })
        });
        let concerns: Vec<String> = concerns.collect();
        let whole = if errors > 0 {
            "Not valid"
        } else if all.iter().any(|it| it.plan.is_blocked) {
            "Would be held"
        } else if all.iter().any(|it| it.plan.has_changes()) {
            "Would change"
        } else {
            "Nothing would change"
        };
        match concerns.is_empty() {
            true => whole.to_owned(),
            false => format!("{whole}: {}", concerns.join(", ")),
        }
    }

    fn cut_count(self) -> usize {
        let counts = self.cuts().iter().map(|it| it.count);
        usize::try_from(counts.fold(0, u64::saturating_add)).unwrap_or(usize::MAX)
    }

    fn removal_count(self) -> usize {
        self.steps()
            .filter(|it| it.kind == StepKind::Delete)
            .count()
    }

    /// All steps, immediate and deferred.
    pub(super) fn steps(self) -> impl Iterator<Item = &'a Step> {
        self.plan.all_steps()
    }

    pub(super) fn waiting(self) -> &'a [Waiting] {
        self.preview.map_or(&[], |preview| &preview.waiting)
    }

    pub(super) fn cuts(self) -> &'a [CutConnection] {
        self.preview.map_or(&[], |preview| &preview.cut_connections)
    }

    pub(super) fn network_warnings(self) -> impl Iterator<Item = String> {
        self.preview.into_iter().flat_map(Preview::network_warnings)
    }

    /// The tasks that would be preempted.
    pub(super) fn evictions(self) -> impl Iterator<Item = &'a StopOf> {
        let steps = self.preview.into_iter().flat_map(|preview| &preview.steps);
        let stops = steps.flat_map(|step| &step.stops);
        stops.filter(|stop| stop.reason == StopReason::Preempted)
    }
}
