//! Makes one confirmation cover all waves of a deletion.
//!
//! A confirmation identifies a revision and the objects to delete, and the kernel discards it with
//! the first accept that uses it. Only the last wave therefore declares that it uses it. Once the
//! revision is applied, the confirmation covers the remaining objects.

use kelson_model::reason::HoldReason;
use kelson_model::source::Release;

use crate::plan::model::{Plan, PlanContext, StepKind};

/// Lifts the holds on the remainder of a confirmed deletion.
pub(super) fn continue_confirmed(plan: &mut Plan, context: PlanContext<'_>) {
    if context.revision.is_none() || context.revision != context.applied {
        return;
    }
    for confirmation in prune_confirmations(context) {
        let holds = plan.holds.len();
        plan.holds.retain(|held| held.reason != confirmation.reason);
        if plan.holds.len() == holds {
            continue;
        }
        plan.released.push(confirmation.digest.clone());
        for step in &mut plan.steps {
            step.held.take_if(|reason| *reason == confirmation.reason);
        }
        if confirmation.reason == HoldReason::PruneGuard {
            let mut others = plan.holds.iter();
            plan.is_blocked = others.any(|held| held.reason != HoldReason::PruneConfirm);
        }
        plan.held = plan.holds.first().cloned();
    }
}

/// Leaves confirmations unconsumed while a deletion is still deferred.
pub(super) fn keep_for_later(plan: &mut Plan, context: PlanContext<'_>) {
    if plan.later.iter().any(|step| step.kind == StepKind::Delete) {
        let is_needed = |digest: &_| {
            prune_confirmations(context).any(|confirmation| confirmation.digest == *digest)
        };
        plan.released.retain(|digest| !is_needed(digest));
    }
}

fn prune_confirmations(context: PlanContext<'_>) -> impl Iterator<Item = &Release> {
    context.released.iter().filter(|confirmation| {
        matches!(
            confirmation.reason,
            HoldReason::PruneGuard | HoldReason::PruneConfirm
        )
    })
}
