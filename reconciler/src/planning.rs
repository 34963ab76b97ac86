//! Plans a revision against the kernel's rows. The sync loop and the CLI share this entry point.

use kelson_model::declared::{ApplyMode, ApprovalMode, ForcePush};
use kelson_model::id::Digest;
use kelson_model::overrides::{Order, Override};
use kelson_model::quantity::Millis;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::Kinds;
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{
    Baseline, Comparison, Plan, PlanContext, Reservation, SourceControls, apply_gates, plan,
    release,
};
use kelson_reconciler_core::window::closed;

use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;

/// A revision's relation to the applied one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lineage {
    /// It is a descendant, or ancestry is irrelevant.
    #[default]
    FastForward,
    /// It is an ancestor, in a repository that may be a lagging replica.
    Behind,
    /// It is pinned, and precedes what was applied before.
    Rollback,
    /// History was rewritten.
    Rewritten,
}

/// The inputs of a plan besides the desired and observed objects.
#[derive(Debug, Clone, Copy)]
pub struct PlanInputs<'a> {
    /// The kernel's record of the source.
    pub record: &'a SourceRecord,
    /// The kinds, for normalizing manual changes.
    pub kinds: Option<&'a Kinds>,
    /// The revision's relation to the applied one.
    pub lineage: Lineage,
    /// The other sources whose newest revision is an ancestor of it.
    pub earlier: &'a [String],
    /// The objects that are kept for other sources.
    pub reservations: &'a [Reservation],
    /// The comparison with earlier manifests, if one was made.
    pub baseline: Option<&'a Baseline>,
    /// The window over which the prune guard counts deletions.
    pub prune_window: Millis,
    /// The time for evaluating the prune window, sync windows and overrides.
    pub now: WallTime,
    /// Whether the plan is only applied and never displayed.
    pub omits_new_fields: bool,
}

/// Plans a revision or a directory: finds the differences, applies the gates and orders the steps.
/// The cost is proportional to the changes since `compared` was last used.
pub fn plan_revision(
    desired: &DesiredState,
    mirror: &Mirror,
    compared: &mut Comparison,
    inputs: PlanInputs<'_>,
) -> Plan {
    let PlanInputs { record, now, .. } = inputs;
    let (loaded, revision) = (&desired.loaded, desired.revision.as_ref());
    let spec = mirror.declaration(&record.name);
    // A pin is urgent, so it bypasses windows and approval. So is the start after a move.
    let is_pinned = record
        .pin(now)
        .is_some_and(|(pinned, by)| Some(pinned) == revision && matches!(by.order, Order::Pin(_)))
        || record.landed().is_some_and(|it| Some(it) == revision);
    let closed = closed(&spec.windows, now).filter(|_| !is_pinned);
    let overrides: Vec<Override> = record.active_overrides(now).cloned().collect();
    let others = mirror.sources().filter(|other| other.name != record.name);
    // An instance without claims or overrides affects no other source's plan.
    let matters = |it: &&SourceRecord| {
        !it.kept.is_empty() || !it.overrides.is_empty() || mirror.is_common(it)
    };
    let others: Vec<&SourceRecord> = others.filter(matters).collect();
    let terminating: Vec<ObservedObject> = mirror.terminating().cloned().collect();
    let components = components(mirror);
    // Confirmations apply only to the observed revision.
    let is_observed = record.observed.as_ref() == revision;
    let is_rewritten = match inputs.lineage {
        Lineage::FastForward | Lineage::Rollback => false,
        Lineage::Behind => true,
        Lineage::Rewritten => mirror.force_push(&record.name) == ForcePush::Hold,
    };
    // Below cluster version 5, and in the CLI, the status only shows whether anything waits.
    let is_waiting = record.kept.iter().any(|it| it.reason.is_waiting());
    let unfinished = (record.unfinished.as_deref()).or((!is_waiting).then_some([].as_slice()));
    let context = PlanContext {
        source: &record.name,
        revision,
        applied: record.applied.as_ref(),
        kinds: inputs.kinds,
        is_rewritten,
        released: if is_observed { &record.released } else { &[] },
        recently_pruned: record.pruned_within(inputs.prune_window, now),
        prune_hold: record.prune_hold(),
        omits_new_fields: inputs.omits_new_fields,
        terminating: &terminating,
        controls: SourceControls {
            overrides: &overrides,
            others: &others,
            earlier: inputs.earlier,
            reservations: inputs.reservations,
            unfinished,
            is_atomic: spec.apply == ApplyMode::Atomic,
            is_gated: spec.approve == ApprovalMode::Manual || !spec.windows.is_empty(),
            consent: record.consent.as_ref(),
            is_manual: spec.approve == ApprovalMode::Manual && !is_pinned,
            components: &components,
            closed: closed.as_ref().map(|closed| closed.message.as_str()),
            skips_hooks: inputs.lineage == Lineage::Rollback,
            is_behind: inputs.lineage == Lineage::Behind,
            is_reselected: record.pin(now).is_some() && mirror.has_new_selection(record),
            baseline: inputs.baseline,
        },
    };
    compared.update(loaded, mirror.objects(), context);
    let mut plan = apply_gates(plan(loaded, compared, context), loaded, compared, context);
    // For a source that has never had an approval, the kernel accepts no objects with a new
    // revision. Steps that need no approval follow once that revision is applied.
    let is_first = plan.consent.is_none() && revision != record.applied.as_ref();
    if context.controls.is_manual && is_first && inputs.omits_new_fields {
        plan.steps.clear();
        return plan;
    }
    release(plan, loaded, compared, context)
}

/// Each framework kind with its active component.
fn components(mirror: &Mirror) -> Vec<(&str, &Digest)> {
    let mut all = Vec::new();
    for row in mirror.frameworks() {
        if let (Some(description), Some(component)) = (&row.description, &row.component) {
            let kinds = description.kinds.iter();
            all.extend(kinds.map(|it| (it.kind.as_str(), component)));
        }
    }
    all
}
