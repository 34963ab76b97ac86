//! The one way from a revision and the kernel's rows to a plan, for the loop and the command line
//! alike.

use kelson_model::declared::{Applying, Approving, ForcePush};
use kelson_model::id::Digest;
use kelson_model::overrides::{Order, Override};
use kelson_model::quantity::Millis;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::Kinds;
use kelson_reconciler_core::observed::ObservedObject;
use kelson_reconciler_core::plan::{
    Comparison, Context, Plan, Reservation, Terms, consent, plan, release,
};
use kelson_reconciler_core::window::closed;

use crate::load::desired::Desired;
use crate::observed::mirror::Mirror;

/// How a revision stands to the one that is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lineage {
    /// It comes after it, or that does not matter.
    #[default]
    GoesOn,
    /// It comes before it, in a repository that may be a replica.
    Behind,
    /// History was rewritten.
    Rewritten,
}

/// What a plan is made of, beside what is wanted and what is there.
#[derive(Debug, Clone, Copy)]
pub struct Circumstances<'a> {
    /// What the kernel keeps of the source.
    pub record: &'a SourceRecord,
    /// The kinds, to bring what was set by hand into normal form.
    pub kinds: Option<&'a Kinds>,
    /// How the revision stands to the applied one.
    pub lineage: Lineage,
    /// The other sources whose newest revision comes before it.
    pub earlier: &'a [String],
    /// The objects that are kept for other sources.
    pub reservations: &'a [Reservation],
    /// Over which time the prune guard counts.
    pub prune_window: Millis,
    /// For that window, those of the source, and overrides.
    pub now: WallTime,
    /// Whether it is only carried out, and nobody reads it.
    pub is_unread: bool,
}

/// Plans what a revision, or a folder, would change: what differs, whether that may be done now,
/// and what of it comes first. It costs what has changed since `compared` was last used.
pub fn plan_revision(
    desired: &Desired,
    mirror: &Mirror,
    compared: &mut Comparison,
    circumstances: Circumstances<'_>,
) -> Plan {
    let Circumstances { record, now, .. } = circumstances;
    let (loaded, revision) = (&desired.loaded, desired.revision.as_ref());
    let spec = mirror.declaration(&record.name);
    // Who pins a revision needs it now.
    let is_pinned = record
        .pin(now)
        .is_some_and(|(pinned, by)| Some(pinned) == revision && matches!(by.order, Order::Pin(_)));
    let closed = closed(&spec.windows, now).filter(|_| !is_pinned);
    let overrides: Vec<Override> = record.in_force(now).cloned().collect();
    let others = mirror.sources().filter(|other| other.name != record.name);
    let others: Vec<&SourceRecord> = others.collect();
    let leaving: Vec<ObservedObject> = mirror.leaving().cloned().collect();
    let components = components(mirror);
    // What a person has released is of the revision that was seen, and of no other.
    let is_observed = record.observed.as_ref() == revision;
    let is_rewritten = match circumstances.lineage {
        Lineage::GoesOn => false,
        Lineage::Behind => true,
        Lineage::Rewritten => mirror.force_push(&record.name) == ForcePush::Hold,
    };
    let context = Context {
        source: &record.name,
        revision,
        applied: record.applied.as_ref(),
        kinds: circumstances.kinds,
        is_rewritten,
        released: if is_observed { &record.released } else { &[] },
        recently_pruned: record.pruned_within(circumstances.prune_window, now),
        is_unread: circumstances.is_unread,
        leaving: &leaving,
        terms: Terms {
            overrides: &overrides,
            others: &others,
            earlier: circumstances.earlier,
            reservations: circumstances.reservations,
            is_atomic: spec.apply == Applying::Atomic,
            is_gated: spec.approve == Approving::Manual || !spec.windows.is_empty(),
            consent: record.consent.as_ref(),
            is_manual: spec.approve == Approving::Manual && !is_pinned,
            components: &components,
            closed: closed.as_ref().map(|closed| closed.message.as_str()),
            is_behind: circumstances.lineage == Lineage::Behind,
        },
    };
    compared.update(loaded, mirror.objects(), context);
    let mut plan = consent(plan(loaded, compared, context), loaded, compared, context);
    // The kernel takes no object with a new revision of a source that has never had approval. What
    // needs none follows once that revision is applied.
    let is_first = plan.consent.is_none() && revision != record.applied.as_ref();
    if context.terms.is_manual && is_first && circumstances.is_unread {
        plan.steps.clear();
        return plan;
    }
    release(plan, loaded, compared, context)
}

/// Each kind of a framework, with the component in force.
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
