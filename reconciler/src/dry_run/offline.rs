//! Validates and plans loaded manifests for the CLI, without changing anything.

use kelson_model::prune_guard;
use kelson_model::report::{API_VERSION, Validation};
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;
use kelson_reconciler_core::manifest::{Kinds, object_warnings, sort_and_truncate};
use kelson_reconciler_core::plan::{Baseline, Comparison, Plan, Reservation};

use crate::load::desired::DesiredState;
use crate::observed::mirror::Mirror;
use crate::planning::{Lineage, PlanInputs, plan_revision};

/// Summarizes a load as `kelson validate` reports it. Objects that wait for a framework of the same
/// source count as valid.
pub fn validation(desired: &DesiredState) -> Validation {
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
        warnings: sort_and_truncate(
            loaded
                .objects
                .iter()
                .flat_map(|object| object_warnings(object))
                .chain(desired.warnings.iter().cloned())
                .collect(),
        ),
    }
}

/// Plans a source against the kernel's objects and source record. The sync loop makes the same plan
/// for the same revision.
pub fn plan_source(
    desired: &DesiredState,
    mirror: &Mirror,
    record: &SourceRecord,
    kinds: Option<&Kinds>,
    lineage: Lineage,
    now: WallTime,
) -> Plan {
    plan_reserving(desired, mirror, record, kinds, lineage, now, (&[], None))
}

/// Like [`plan_source`], but keeps the reserved objects and uses a baseline.
pub(super) fn plan_reserving(
    desired: &DesiredState,
    mirror: &Mirror,
    record: &SourceRecord,
    kinds: Option<&Kinds>,
    lineage: Lineage,
    now: WallTime,
    (reservations, baseline): (&[Reservation], Option<&Baseline>),
) -> Plan {
    let inputs = PlanInputs {
        record,
        kinds,
        lineage,
        earlier: &[],
        baseline,
        reservations,
        prune_window: record.prune_window.unwrap_or(prune_guard::DEFAULT_WINDOW),
        now,
        omits_new_fields: false,
    };
    let mut plan = plan_revision(desired, mirror, &mut Comparison::default(), inputs);
    plan.apply_drift_pauses(&record.kept);
    plan
}
