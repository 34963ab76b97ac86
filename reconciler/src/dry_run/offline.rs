//! What the command line asks without changing anything: is a source valid, and what would it
//! change?

use kelson_model::guard;
use kelson_model::report::{API_VERSION, Validation};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::{Kinds, advice, tidy};
use kelson_reconciler_core::plan::{Comparison, Plan, Reservation};

use crate::load::desired::Desired;
use crate::observed::mirror::Mirror;
use crate::planning::{Circumstances, Lineage, plan_revision};

/// Sums up what was loaded as `kelson validate` reports it. Objects that wait for a framework of
/// the same source count as valid.
pub fn validation(desired: &Desired) -> Validation {
    let loaded = &desired.loaded;
    let errors = desired.errors();
    let count = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
    Validation {
        api_version: API_VERSION.to_owned(),
        kind: "Validation".to_owned(),
        valid: errors.is_empty(),
        files: count(loaded.files),
        objects: count(loaded.objects.len() + loaded.waiting.len()),
        errors,
        warnings: tidy(
            loaded
                .objects
                .iter()
                .flat_map(|object| advice(object))
                .chain(desired.warnings.iter().cloned())
                .collect(),
        ),
    }
}

/// Plans what a source would change, by what the kernel has and keeps of it: the plan that the
/// reconciler makes of the same revision.
pub fn plan_source(
    desired: &Desired,
    mirror: &Mirror,
    record: &SourceRecord,
    kinds: Option<&Kinds>,
    lineage: Lineage,
    now: WallTime,
) -> Plan {
    plan_reserving(desired, mirror, record, kinds, lineage, now, &[])
}

/// Like [`plan_source`], but keeps the reserved objects.
pub(super) fn plan_reserving(
    desired: &Desired,
    mirror: &Mirror,
    record: &SourceRecord,
    kinds: Option<&Kinds>,
    lineage: Lineage,
    now: WallTime,
    reservations: &[Reservation],
) -> Plan {
    let circumstances = Circumstances {
        record,
        kinds,
        lineage,
        earlier: &[],
        reservations,
        prune_window: record.prune_window.unwrap_or(guard::WINDOW),
        now,
        is_unread: false,
    };
    let mut plan = plan_revision(desired, mirror, &mut Comparison::default(), circumstances);
    plan.note_pauses(&record.kept);
    plan
}
