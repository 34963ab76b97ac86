//! Builds the report that other clusters read.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::declared::{self, ENVIRONMENT};
use kelson_model::id::Revision;
use kelson_model::outlook::RolledBack;
use kelson_model::ownership::{ClusterReport, ClusterRole, Deployment, EnvironmentReport};
use kelson_model::route::ROUTE;
use kelson_model::soak::SoakClock;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use crate::state::State;

/// Maximum number of revisions with a rolled-back release that are reported for an Environment.
const MAX_ROLLED_BACK: usize = 32;

/// Describes the Environments that this cluster runs or claims. One without a `cluster` counts as
/// owned, and so do the orphans of one that was removed.
pub fn cluster_report(state: &State, now: SoakClock) -> ClusterReport {
    let objects = state.objects.values().filter(|it| it.key.kind != ROUTE);
    let deployed: BTreeSet<&str> = objects.filter_map(|it| it.source.as_deref()).collect();
    let names = state.sources.keys().map(String::as_str);
    let mut environments = BTreeMap::new();
    for name in names.chain(deployed.iter().copied()) {
        let is_environment = declared::source_key(name).is_some_and(|it| it.kind == ENVIRONMENT);
        if !is_environment || environments.contains_key(name) {
            continue;
        }
        let record = state.sources.get(name);
        let is_deployed = deployed.contains(name) || record.is_some_and(|it| it.applied.is_some());
        let (role, epoch) = match state.ownership(name) {
            Some(it) => (it.role, it.epoch),
            None if is_deployed => (ClusterRole::Owner, 1),
            None => continue,
        };
        let owned = record.filter(|_| role.is_owner());
        let report = EnvironmentReport {
            name: name.to_owned(),
            role,
            epoch,
            deployment: owned
                .map(|it| deployment(state, it, now))
                .unwrap_or_default(),
        };
        environments.insert(name, report);
    }
    ClusterReport {
        id: state.cluster.clone(),
        name: state.own_cluster().map(str::to_owned),
        index: state.index,
        environments: environments.into_values().collect(),
    }
}

fn deployment(state: &State, record: &SourceRecord, now: SoakClock) -> Deployment {
    let instance = state.instance(&record.name).and_then(|(_, it)| {
        let is_new =
            record.selection.is_some() && record.selection != state.selection(&record.name);
        let health = record.instance_health(it.revision.as_ref(), || is_new, now.wall);
        Some((it.content?, health))
    });
    let soak = record.soak().into_owned();
    // Cluster time stands still without a leader, while nothing observes the Environment.
    let observed = |it: SoakClock| it.wall.0.saturating_add(now.cluster.since(it.cluster).0);
    Deployment {
        applied: record.applied.clone(),
        fate: record.fate,
        instance,
        soaked_until: soak
            .clock
            .map_or(WallTime(0), |it| WallTime(observed(it)).min(now.wall)),
        soak,
        rolled_back: rolled_back(state, record),
    }
}

fn rolled_back(state: &State, record: &SourceRecord) -> Vec<RolledBack> {
    if record.rolled_back.is_empty() {
        return Vec::new();
    }
    let rows = state
        .history
        .iter()
        .rev()
        .filter(|it| it.source == record.name);
    let mut seen: BTreeSet<&Revision> = BTreeSet::new();
    let revisions = rows.filter_map(|it| it.revision.as_ref());
    let bad = revisions
        .filter(|it| seen.insert(*it))
        .filter_map(|revision| {
            let release = state.rolled_back_in(&record.name, revision).next()?;
            Some(RolledBack {
                revision: revision.clone(),
                ..release.clone()
            })
        });
    bad.take(MAX_ROLLED_BACK).collect()
}
