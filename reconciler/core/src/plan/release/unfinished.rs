//! Tracks which objects belong to the release in progress, because waves wait only for those.
//!
//! A release lasts until its last wave has been applied, which can take several revisions. The
//! source records the revisions whose objects are still waited for, and each object has the
//! revision that last changed it. So a commit on top of a half-applied revision releases nothing,
//! while a failure that an earlier, complete release left behind blocks nothing.

use std::collections::BTreeSet;

use kelson_model::id::Revision;
use kelson_model::object::{Health, ObjectKey};

use crate::manifest::LoadedCommit;
use crate::observed::ObservedObject;
use crate::order::Rank;
use crate::plan::comparison::Comparison;
use crate::plan::model::{Plan, PlanContext, SkipReason, Step, StepKind, is_owned_by};

/// Whether an object's last change is part of the release. A hook runs for every release.
pub(super) fn is_in_release(live: &ObservedObject, context: PlanContext<'_>) -> bool {
    let (Some(unfinished), None) = (context.controls.unfinished, live.lifecycle.hook) else {
        return true;
    };
    let current = context.revision.filter(|it| Some(*it) == context.applied);
    let revision = live.revision.as_ref();
    revision.is_some_and(|it| Some(it) == current || unfinished.contains(it))
}

/// Sets the revisions that the source records with this plan.
pub(super) fn record(
    plan: &mut Plan,
    loaded: &LoadedCommit,
    compared: &Comparison,
    context: PlanContext<'_>,
) {
    let is_in_wave = |step: &Step| {
        let lifecycle = loaded.object(&step.object).map(|it| &it.desired.lifecycle);
        matches!(lifecycle.map(Rank::from_lifecycle), Some(Rank::Wave(..)))
    };
    // An invalid, unvalidated or suspended change has no step, but is still to come.
    let is_open = plan.later.iter().any(is_in_wave)
        || !loaded.faults.is_empty()
        || !loaded.waiting.is_empty()
        || plan.report.iter().any(|it| it.why == SkipReason::Suspended);
    if !is_open {
        return;
    }
    let unhealthy = |key: &ObjectKey| {
        let live = compared.observed.get(key)?;
        let is_unhealthy = live.health != Health::Healthy || live.quarantined;
        (is_unhealthy && is_owned_by(live, context.source)).then_some(live)
    };
    let keys = compared.involved.union(&compared.unsettled);
    let awaited = keys.filter_map(&unhealthy);
    let awaited = awaited.filter(|it| it.lifecycle.hook.is_none() && is_in_release(it, context));
    let revisions = awaited.filter_map(|it| it.revision.as_ref());
    let revisions: BTreeSet<&Revision> = revisions.chain(context.revision).collect();
    plan.unfinished = Some(revisions.into_iter().cloned().collect());
    // Recording a new position would make an old failure part of this revision.
    plan.steps.retain(|step| {
        step.kind != StepKind::Move
            || unhealthy(&step.object).is_none_or(|it| is_in_release(it, context))
    });
}
