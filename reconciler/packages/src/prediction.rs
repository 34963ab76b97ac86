//! What the preview of a change leaves unchecked, and how the change affects other workloads.

use std::collections::BTreeSet;

use kelson_model::object::{Health, ObjectKey};
use kelson_model::task::StopReason;
use kelson_reconciler::PlanReport;

/// The preview's reason for objects whose framework the same commit brings.
pub(crate) const UNPREDICTABLE: &str = "NoFramework";

/// A note if the preview is missing or incomplete for the objects `own`.
pub fn unchecked_capacity(report: &PlanReport, own: &[ObjectKey]) -> Option<String> {
    let why = why_unchecked(report, own)?;
    Some(format!("capacity and quota were not checked: {why}"))
}

fn why_unchecked(report: &PlanReport, own: &[ObjectKey]) -> Option<String> {
    let plan = &report.plan;
    let Some(preview) = &report.preview else {
        if plan.is_blocked {
            let holds = plan.holds.iter();
            let holds = holds.map(|it| format!("{}: {}", it.reason.word(), it.message));
            let holds = Vec::from_iter(holds).join("; ");
            return Some(format!("the plan is blocked ({holds})"));
        }
        let why = "the cluster gave no preview";
        return plan.has_changes().then(|| why.to_owned());
    };
    let mut waiting = preview.waiting.iter();
    if let Some(it) = waiting.find(|it| it.reason == UNPREDICTABLE && own.contains(&it.workload)) {
        let key = &it.workload;
        return Some(format!("the framework of {key} is not loaded yet"));
    }
    // Unrelated workloads can use up the preview's steps after these objects are healthy.
    let is_unfinished = |key: &&ObjectKey| {
        let mut statuses = preview.steps.iter().flat_map(|it| &it.statuses);
        let last = statuses.rfind(|it| it.workload == **key);
        preview.truncated && last.is_some_and(|it| it.health != Health::Healthy)
    };
    let key = own.iter().find(is_unfinished)?;
    Some(format!("the preview ended before {key} was healthy"))
}

/// A warning if the plan stops tasks of workloads that stay and are not among `own`.
pub fn displaced_workloads(report: &PlanReport, own: &[ObjectKey]) -> Option<String> {
    let preview = report.preview.as_ref()?;
    let stops = preview.steps.iter().flat_map(|it| &it.stops);
    let stops = stops.filter(|it| it.reason != StopReason::Removed && !own.contains(&it.workload));
    let names = stops.map(|it| format!("{} ({})", it.workload, it.reason.as_str()));
    let mut names = Vec::from_iter(BTreeSet::from_iter(names));
    if preview.other_stops > 0 {
        names.push(format!("{} in other namespaces", preview.other_stops));
    }
    if names.is_empty() {
        return None;
    }
    let names = names.join(", ");
    Some(format!(
        "warning: the plan stops tasks of other workloads: {names}"
    ))
}
