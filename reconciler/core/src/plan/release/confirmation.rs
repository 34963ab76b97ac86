//! One confirmation for all waves of a removal.
//!
//! A confirmation names a revision and the objects that go, and the kernel forgets it with the
//! first accept that relies on it. So only the last wave says that it does; and once the revision
//! is applied, the confirmation counts for what is left of those objects.

use kelson_model::reason::HoldReason;
use kelson_model::source::Release;

use crate::plan::shape::{Context, Plan, StepKind};

/// Lifts the holds that are about the rest of a removal which a person has confirmed.
pub(super) fn go_on(plan: &mut Plan, context: Context<'_>) {
    if context.revision.is_none() || context.revision != context.applied {
        return;
    }
    for word in of_removals(context) {
        let holds = plan.holds.len();
        plan.holds.retain(|held| held.reason != word.reason);
        if plan.holds.len() == holds {
            continue;
        }
        plan.released.push(word.digest.clone());
        for step in &mut plan.steps {
            step.held.take_if(|reason| *reason == word.reason);
        }
        if word.reason == HoldReason::PruneGuard {
            let mut others = plan.holds.iter();
            plan.is_blocked = others.any(|held| held.reason != HoldReason::PruneConfirm);
        }
        plan.held = plan.holds.first().cloned();
    }
}

/// Leaves confirmations with the kernel while a removal is still to come.
pub(super) fn keep_for_later(plan: &mut Plan, context: Context<'_>) {
    if plan.later.iter().any(|step| step.kind == StepKind::Delete) {
        let is_needed = |digest: &_| of_removals(context).any(|word| word.digest == *digest);
        plan.released.retain(|digest| !is_needed(digest));
    }
}

fn of_removals(context: Context<'_>) -> impl Iterator<Item = &Release> {
    context.released.iter().filter(|word| {
        matches!(
            word.reason,
            HoldReason::PruneGuard | HoldReason::PruneConfirm
        )
    })
}
