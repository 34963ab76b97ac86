//! Builds the report that other clusters read.

use core::net::SocketAddr;
use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::cluster_move::{Departure, DeparturePhase, IngressNode, MovingStore};
use kelson_model::declared::{self, ENVIRONMENT};
use kelson_model::id::Revision;
use kelson_model::object::ObjectKey;
use kelson_model::outlook::RolledBack;
use kelson_model::ownership::{
    ClusterReport, ClusterRole, Deployment, EnvironmentReport, Ownership,
};
use kelson_model::route::ROUTE;
use kelson_model::soak::SoakClock;
use kelson_model::source::SourceRecord;
use kelson_model::time::WallTime;

use super::fit::inventory;
use crate::endpoints::ip_of;
use crate::record::Agent;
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
        let mut report = match record.zip(state.ownership(name)) {
            Some((record, ownership)) => describe(state, record, ownership),
            None if is_deployed => EnvironmentReport {
                name: name.to_owned(),
                role: ClusterRole::Owner,
                epoch: 1,
                ..EnvironmentReport::default()
            },
            None => continue,
        };
        if let Some(record) = record.filter(|_| report.role.is_owner()) {
            report.deployment = deployment(state, record, now);
        }
        environments.insert(name, report);
    }
    ClusterReport {
        id: state.cluster.clone(),
        name: state.own_cluster().map(str::to_owned),
        index: state.index,
        environments: environments.into_values().collect(),
        ingresses: state
            .ingress_agents()
            .filter_map(|it| ingress_node(state, it))
            .collect(),
    }
}

fn describe(state: &State, record: &SourceRecord, ownership: &Ownership) -> EnvironmentReport {
    let (found, departure) = (&ownership.observation, ownership.departure.as_ref());
    let is_offered = departure.is_some_and(|it| it.phase == DeparturePhase::Offered);
    let copying = departure.filter(|it| it.phase == DeparturePhase::Copying);
    let preflight = record.outlook.preflight.as_ref();
    let ready = preflight.filter(|it| it.obstacle.is_none() && !found.is_blocked);
    EnvironmentReport {
        name: record.name.clone(),
        role: ownership.role,
        epoch: ownership.epoch,
        // It tells a claimant about an owner which that cannot read.
        deployment: Deployment {
            applied: record.remote().and_then(|it| it.deployment.applied.clone()),
            ..Deployment::default()
        },
        message: found.message.clone(),
        is_blocked: found.is_blocked,
        departure: departure.cloned(),
        inventory: is_offered.then(|| inventory(state, &record.name)),
        stores: copying.map(|it| stores(state, it)).unwrap_or_default(),
        arrival: ownership.arrival.clone(),
        ready_for: ready.map(|it| it.revision.clone()),
        failure: ownership.failure.as_ref().map(|it| it.message.clone()),
    }
}

fn stores(state: &State, departure: &Departure) -> Vec<MovingStore> {
    let mut users = BTreeMap::<ObjectKey, Vec<_>>::new();
    for label in &departure.volumes {
        if let Some(spec) = state.backup_spec(&label.object, &label.name) {
            let key = ObjectKey::new(BACKUP_STORE, label.object.namespace.clone(), &spec.store);
            users.entry(key).or_default().push(label.id);
        }
    }
    let all = users.into_iter().filter_map(|(key, volumes)| {
        let spec = state.backup_store(&key.namespace, &key.name).ok()?;
        let location = spec.location().ok()?;
        let known = state.backups.get(&key).map(|it| &it.known);
        let known = known.filter(|it| it.location == location && !it.id.is_empty());
        let repository = known.map(|it| it.id.clone());
        Some(MovingStore {
            key,
            location,
            region: spec.region,
            ca: spec.ca,
            repository,
            volumes,
        })
    });
    all.collect()
}

pub(super) fn ingress_node(state: &State, agent: &Agent) -> Option<IngressNode> {
    let proxy = agent.proxy.as_ref()?;
    let parse = |listener: &Option<String>| listener.as_ref()?.parse::<SocketAddr>().ok();
    let (http, https) = (parse(&proxy.ingress), parse(&proxy.ingress_tls));
    let bound = http.or(https).map(|it| it.ip());
    Some(IngressNode {
        address: bound.filter(|it| !it.is_unspecified()).or(ip_of(agent))?,
        http: http.map(|it| it.port()),
        https: https.map(|it| it.port()),
        pools: state.ingress_pools_of(agent).into_iter().collect(),
    })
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
        applied: state.running_revision(&record.name).cloned(),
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
