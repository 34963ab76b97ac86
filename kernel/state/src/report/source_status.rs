//! Reports the status of a source.

use kelson_model::object::{Health, Sync};
use kelson_model::ownership::{ClusterRole, ClusterStatus};
use kelson_model::reason::HoldReason;
use kelson_model::report::{InstanceStatus, SourceStatus};
use kelson_model::source::{Held, SourceRecord};
use kelson_model::time::WallTime;
use kelson_model::view::Explanation;

use super::promotion::explain_promotion;
use super::wording::line;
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
    let deployed = record.as_deployed();
    SourceStatus {
        name: record.name.clone(),
        branch: record.branch.clone(),
        observed: record.observed.as_ref().map(ToString::to_string),
        observed_by: record.observed_by.clone(),
        applied_by: record.applied_by.clone(),
        kept: record.kept.clone(),
        waiting_more: record.waiting_more,
        applied: deployed.applied.as_ref().map(ToString::to_string),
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
        health: deployed.health(),
        is_off_trial: deployed.deviates_from_branch(),
        overrides: record.active_overrides(now).cloned().collect(),
        next_promotion: explain_promotion(state, &record.name).map(|it| it.message),
        waiting: record
            .pinned(now)
            .and(record.outlook.waiting.as_deref().cloned()),
        suspended_with: parent.map(|it| it.name.clone()),
        is_fleet: state.is_fleet(&record.name),
        fetch_seconds: state
            .fetch_delay(&record.name)
            .map(|it| it.0.div_ceil(1000)),
        instance: (state.instance(&record.name)).map(|(fleet, instance)| InstanceStatus {
            fleet: fleet.to_owned(),
            revision: instance.revision.as_ref().map(ToString::to_string),
            branch: instance.branch().map(str::to_owned),
        }),
        cluster: record.ownership.as_ref().map(|it| ClusterStatus {
            name: state.declared_cluster(&record.name),
            role: it.role,
            message: it.observation.message.clone(),
            deployed_by: state.deploying_cluster(&record.name),
        }),
    }
}

/// The health and explanation of an Environment that does not simply run here. One that another
/// cluster deploys is `Suspended`, so that nothing here waits for it.
pub(super) fn explain_cluster(state: &State, source: &str) -> Option<(Health, Explanation)> {
    let (record, ownership) = state.sources.get(source).zip(state.ownership(source))?;
    let health = match ownership.role {
        _ if ownership.observation.is_blocked => Health::Degraded,
        ClusterRole::Owner => return None,
        ClusterRole::Elsewhere => Health::Suspended,
        ClusterRole::Claiming | ClusterRole::Leaving => Health::Progressing,
    };
    let (deployed, mut message) = (record.as_deployed(), ownership.observation.message.clone());
    let applied = deployed.applied.as_ref();
    if let Some(applied) = applied.filter(|_| health == Health::Suspended) {
        message = format!(
            "{message}, where {} is {}",
            applied.short(),
            deployed.health()
        );
    }
    Some((health, line(HoldReason::OtherCluster.word(), message)))
}
