//! Reports the status of a source.

use kelson_model::object::Sync;
use kelson_model::report::{InstanceStatus, SourceStatus};
use kelson_model::source::{Held, SourceRecord};
use kelson_model::time::WallTime;

use super::promotion::explain_promotion;
use crate::state::State;

pub(super) fn source_status(
    state: &State,
    record: &SourceRecord,
    sync: Sync,
    now: WallTime,
) -> SourceStatus {
    let parent = state.parent_source(&record.name);
    let parent = parent.filter(|it| record.inherited_suspension(it, now).is_some());
    // A confirmed hold stays in the record until the reconciler's next pass.
    let is_open = |held: &&Held| {
        let mut released = record.released.iter();
        !released.any(|it| held.digest.as_ref() == Some(&it.digest))
    };
    let holds = || record.holds.iter().filter(is_open);
    SourceStatus {
        name: record.name.clone(),
        branch: record.branch.clone(),
        observed: record.observed.as_ref().map(ToString::to_string),
        observed_by: record.observed_by.clone(),
        applied_by: record.applied_by.clone(),
        kept: record.kept.clone(),
        waiting_more: record.waiting_more,
        applied: record.applied.as_ref().map(ToString::to_string),
        sync,
        held: record
            .held
            .iter()
            .filter(is_open)
            .chain(holds())
            .next()
            .cloned(),
        holds: holds().cloned().collect(),
        errors: record.errors.clone(),
        health: record.health(),
        is_off_trial: record.deviates_from_branch(),
        overrides: record.active_overrides(now).cloned().collect(),
        next_promotion: explain_promotion(state, &record.name).map(|it| it.message),
        waiting: record
            .pinned(now)
            .and(record.outlook.waiting.as_deref().cloned()),
        suspended_with: parent.map(|it| it.name.clone()),
        is_fleet: state.is_fleet(&record.name),
        fetch_seconds: state
            .fleet_delay(&record.name)
            .map(|it| it.0.div_ceil(1000)),
        instance: (state.instance(&record.name)).map(|(fleet, instance)| InstanceStatus {
            fleet: fleet.to_owned(),
            revision: instance.revision.as_ref().map(ToString::to_string),
            branch: instance.branch().map(str::to_owned),
        }),
    }
}
