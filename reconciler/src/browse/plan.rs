//! Converts the report of a dry run into a response of bounded size.

use std::collections::BTreeMap;

use kelson_model::repository::{
    Commit, PlannedChange, PlannedField, PlannedOperation, RevisionPlan, TextChange,
};
use kelson_model::source::Kept;
use kelson_reconciler_core::plan::{FieldChange, StepKind};
use kelson_reconciler_core::render::FileContents;
use serde_json::Value;

use super::budget::{Budget, MAX_TEXT_BYTES};
use crate::dry_run::report::PlanReport;

/// Describes the plan of `commit`. All of its sources share one size limit. The kernel adds the
/// agents.
pub fn revision_plan(mut report: PlanReport, texts: &FileContents, commit: Commit) -> RevisionPlan {
    let mut budget = Budget::default();
    let others = std::mem::take(&mut report.environments);
    let mut plan = describe(report, texts, commit, &mut budget);
    for other in others {
        let other = describe(other, texts, plan.commit.clone(), &mut budget);
        plan.environments.push(other);
    }
    plan
}

fn describe(
    report: PlanReport,
    texts: &FileContents,
    commit: Commit,
    budget: &mut Budget,
) -> RevisionPlan {
    let changes = report.plan.all_steps().filter_map(|step| {
        let operation = match step.kind {
            StepKind::Create => PlannedOperation::Create,
            StepKind::Update => PlannedOperation::Update,
            StepKind::Delete => PlannedOperation::Delete,
            StepKind::Transfer => PlannedOperation::Transfer,
            StepKind::Move => return None,
        };
        budget.admit(|| PlannedChange {
            object: step.object.clone(),
            operation,
            origin: step.origin.clone(),
            fields: step.fields.iter().map(|it| field(it, texts)).collect(),
        })
    });
    let changes = changes.collect();
    let kept = report.plan.report.into_iter().filter_map(|line| {
        budget.admit(|| Kept {
            object: line.object,
            reason: line.why.reason(),
            message: line.message,
        })
    });
    let kept = kept.collect();
    RevisionPlan {
        source: report.source,
        commit,
        applied: report.applied,
        summary: report.summary,
        errors: report.errors,
        warnings: report.warnings,
        holds: report.plan.holds,
        changes,
        kept,
        omitted: std::mem::take(&mut budget.omitted),
        preview: report.preview,
        task_agents: BTreeMap::new(),
        agent_names: BTreeMap::new(),
        environments: Vec::new(),
    }
}

fn field(change: &FieldChange, texts: &FileContents) -> PlannedField {
    let content = |digest: &Option<Value>| {
        let text = texts.get(digest.as_ref()?.as_str()?)?;
        (text.len() <= MAX_TEXT_BYTES).then(|| text.clone())
    };
    let text = content(&change.before).zip(content(&change.after));
    PlannedField {
        path: change.at.clone(),
        before: change.before.clone(),
        after: change.after.clone(),
        text: text.map(|(before, after)| TextChange { before, after }),
    }
}
