//! Makes one confirmation of the guard cover all waves of a release.
//!
//! A confirmation identifies a revision and the affected objects, and the kernel discards it with
//! the first accept that uses it. Only the last wave therefore declares that it uses it. Once the
//! revision is applied, the confirmation covers the remaining objects.

use kelson_model::reason::HoldReason;
use kelson_model::source::Release;

use crate::plan::model::{Plan, PlanContext, Step, StepKind};

/// Lifts the hold on the remainder of a confirmed release.
pub(super) fn continue_confirmed(plan: &mut Plan, context: PlanContext<'_>) {
    if context.revision.is_none() || context.revision != context.applied {
        return;
    }
    for confirmation in guard_confirmations(context) {
        let is_covered = |reason: &HoldReason| covers(&confirmation.reason, reason);
        let holds = plan.holds.len();
        plan.holds.retain(|held| !is_covered(&held.reason));
        if plan.holds.len() == holds {
            continue;
        }
        plan.released.push(confirmation.digest.clone());
        for step in &mut plan.steps {
            step.held.take_if(|reason| is_covered(reason));
        }
        if confirmation.reason.is_destructive() {
            plan.is_blocked = !plan.holds.is_empty();
        }
        plan.held = plan.holds.first().cloned();
    }
}

/// A hold is named after its gravest effect, so the remainder may have a lesser reason.
fn covers(confirmed: &HoldReason, remaining: &HoldReason) -> bool {
    let is_lesser = matches!(
        remaining,
        HoldReason::Destructive | HoldReason::PruneConfirm
    );
    confirmed == remaining || confirmed.is_destructive() && is_lesser
}

/// Leaves confirmations unconsumed while a deletion or another effect is still deferred.
pub(super) fn keep_for_later(plan: &mut Plan, context: PlanContext<'_>) {
    let is_guarded = |step: &Step| {
        let mut causes = plan.effects.iter().filter_map(|it| it.object.as_ref());
        step.kind == StepKind::Delete || causes.any(|it| *it == step.object)
    };
    if plan.later.iter().any(is_guarded) {
        let is_needed = |digest: &_| {
            guard_confirmations(context).any(|confirmation| confirmation.digest == *digest)
        };
        plan.released.retain(|digest| !is_needed(digest));
    }
}

fn guard_confirmations(context: PlanContext<'_>) -> impl Iterator<Item = &Release> {
    let all = context.released.iter();
    all.filter(|it| it.reason.is_destructive() || it.reason == HoldReason::PruneConfirm)
}
