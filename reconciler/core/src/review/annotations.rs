//! Builds the inline annotations of a plan, other than diagnostics.

use std::collections::BTreeMap;

use kelson_model::object::{ObjectKey, Origin};
use kelson_model::text::truncate;

use super::sections::title_of;
use super::verdict::Review;
use crate::plan::{Step, StepKind};
use crate::render::step_lines;

/// Maximum number of annotations. Warnings come first.
const MAX_ANNOTATIONS: usize = 1_000;
/// Maximum number of lines per annotation, and bytes per line.
const MAX_LINES: usize = 20;
const MAX_LINE: usize = 600;

/// An annotation about one effect of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanAnnotation<'a> {
    /// One word: `Held`, `Waits`, `Evicted`, `Removed`, `Changed`, …
    pub title: &'static str,
    /// Whether it needs a reviewer's attention.
    pub is_warning: bool,
    /// The manifest that causes it, if the revision has one.
    pub origin: Option<&'a Origin>,
    /// The manifest that declared the object, where the revision removes or transfers it.
    pub former_origin: Option<&'a Origin>,
    /// One line or several.
    pub message: String,
}

/// Builds the annotations of a review.
pub fn plan_annotations(review: Review<'_>) -> Vec<PlanAnnotation<'_>> {
    let is_removed = |step: &&Step| step.kind == StepKind::Delete;
    let (removed, staying): (Vec<_>, Vec<_>) = review.steps().partition(is_removed);
    let origins = review.steps().filter(|step| !step.kind.ends_ownership());
    let origins = origins.filter_map(|step| Some((&step.object, step.origin.as_ref()?)));
    let origins: BTreeMap<&ObjectKey, &Origin> = origins.collect();
    let warning = |title, object: Option<&ObjectKey>, message: String| PlanAnnotation {
        title,
        is_warning: true,
        origin: object.and_then(|object| origins.get(object).copied()),
        former_origin: None,
        message: truncate(&message, MAX_LINE),
    };
    let holds = review.plan.holds.iter();
    let holds = holds.map(|held| warning("Held", None, held.message.clone()));
    let waits = review.waiting().iter().map(|it| {
        let message = format!("{}: {}: {}", it.workload, it.reason, it.message);
        warning("Waits", Some(&it.workload), message)
    });
    let evicted = review.evictions().map(|it| {
        let message = format!("{} of {} would be preempted", it.task, it.workload);
        warning("Evicted", Some(&it.workload), message)
    });
    let steps = removed.iter().chain(&staying).filter_map(|step| {
        let title = title_of(step.kind)?;
        let mut lines = Vec::new();
        step_lines(step, review.texts, &mut lines);
        let shown = lines.iter().take(MAX_LINES);
        let mut shown: Vec<String> = shown.map(|line| truncate(&line.text, MAX_LINE)).collect();
        shown.extend(lines.get(MAX_LINES).map(|_| "…".to_owned()));
        Some(PlanAnnotation {
            title,
            is_warning: step.kind == StepKind::Delete,
            origin: origins.get(&step.object).copied(),
            former_origin: step.origin.as_ref().filter(|_| step.kind.ends_ownership()),
            message: shown.join("\n"),
        })
    });
    let all = holds.chain(waits).chain(evicted).chain(steps);
    all.take(MAX_ANNOTATIONS).collect()
}
