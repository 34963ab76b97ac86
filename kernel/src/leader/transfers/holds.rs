//! Lifts the hold of each new volume that no backup could fill, and seeds those of previews.
//!
//! *Guarantees*: a store that cannot be read lifts no hold, and delays no other store.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use kelson_backoff::Backoff;
use kelson_model::backup_status::Backup;
use kelson_model::id::{AgentId, VolumeId};
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::volume_transfer::TransferPhase;
use kelson_state::State;
use kelson_state::command::{AdvanceVolumes, Command};
use kelson_state::record::Volume;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::seeds::seed;
use crate::backups::blocks_new_volume;
use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
use crate::handle::throttled_watch::ThrottledWatch;

const INTERVAL: Duration = Duration::from_millis(200);

/// Where the backups of new volumes may be.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    /// A store, as one agent sees it: a mounted directory may be missing on others.
    Store(Namespace, String, AgentId),
    /// For the object of a preview: among those of another object.
    Seed(ObjectKey, ObjectKey),
}

pub(crate) async fn run_holds(leader: LeaderTerm) -> LeaderLoopResult {
    let mut view = ThrottledWatch::new(leader.watch());
    let (mut lookups, mut running) = (JoinSet::new(), HashMap::<_, Lookup>::new());
    let mut retries = BTreeMap::<VolumeId, (Instant, Backoff)>::new();
    loop {
        while let Some(ended) = lookups.try_join_next_with_id() {
            running.remove(&ended.map_or_else(|it| it.id(), |it: (_, ())| it.0));
        }
        let state = view.latest();
        let held = Vec::from_iter(state.held_volumes().cloned());
        retries.retain(|id, _| state.volumes.get(id).is_some_and(|it| it.is_held()));
        let mut due = BTreeMap::<Lookup, Vec<VolumeId>>::new();
        for volume in &held {
            let Volume {
                id,
                object,
                slot,
                name,
                agent,
                ..
            } = &**volume;
            // A load needs its task, which may also mount volumes that are not restored.
            let transfer = state.transfer_of(object, *slot);
            if transfer.is_some_and(|it| it.phase != TransferPhase::Loading)
                || state.objects.get(object).is_none_or(|it| it.is_removed)
            {
                continue;
            }
            let store = state.backup_spec(object, name).map(|it| it.store);
            let own = store.map(|it| Lookup::Store(object.namespace.clone(), it, *agent));
            let origin = state.seed_of(object);
            let lookup = origin.map(|it| Lookup::Seed(object.clone(), it)).or(own);
            let Some(lookup) = lookup.filter(|_| !state.has_data(object, *slot, name)) else {
                decide(&leader, volume, None).await;
                continue;
            };
            let (next, backoff) = retries.entry(*id).or_insert_with(|| {
                (
                    Instant::now(),
                    Backoff::new(Duration::from_secs(1), Duration::from_secs(30)),
                )
            });
            if *next <= Instant::now() && running.values().all(|it| *it != lookup) {
                *next = Instant::now() + backoff.next_delay();
                due.entry(lookup).or_default().push(*id);
            }
        }
        drop(state);
        for (lookup, volumes) in due {
            running.insert(
                lookups
                    .spawn(look_up(leader.clone(), lookup.clone(), volumes))
                    .id(),
                lookup,
            );
        }
        if !held.is_empty() {
            sleep(INTERVAL).await;
        } else if view.changed().await.is_err() {
            return Ok(());
        }
    }
}

async fn look_up(leader: LeaderTerm, lookup: Lookup, volumes: Vec<VolumeId>) {
    match lookup {
        Lookup::Store(namespace, store, agent) => {
            look_in_store(leader, (namespace, store, agent), volumes).await;
        }
        Lookup::Seed(key, origin) => look_for_seed(&leader, (&key, &origin), volumes).await,
    }
}

async fn look_for_seed(
    leader: &LeaderTerm,
    (key, origin): (&ObjectKey, &ObjectKey),
    volumes: Vec<VolumeId>,
) {
    let state = leader.state();
    let volumes = Vec::from_iter(
        volumes
            .iter()
            .filter_map(|it| state.volumes.get(it).cloned()),
    );
    drop(state);
    let Some(first) = volumes.first() else {
        return;
    };
    let reason = match seed(leader, (key, origin), first.agent).await {
        // The restore replaces these volumes, or the next lookup decides about them.
        Ok(true) => return,
        Ok(false) => None,
        Err(why) => Some(format!("it cannot be restored from {origin}: {why}")),
    };
    for volume in &volumes {
        decide(leader, volume, reason.clone()).await;
    }
}

async fn look_in_store(
    leader: LeaderTerm,
    (namespace, store, agent): (Namespace, String, AgentId),
    volumes: Vec<VolumeId>,
) {
    let backups = leader.list_backups(&namespace, &store, Some(agent)).await;
    let state = leader.state();
    for id in volumes {
        let Some(volume) = state.volumes.get(&id) else {
            continue;
        };
        let unreadable = |error: &String| {
            format!("the store {store} may have backups, but cannot be read ({error})")
        };
        let reason = match &backups {
            Ok(list) => list
                .items
                .iter()
                .rfind(|it| could_fill(&state, it, volume))
                .map(|it| format!("the store {store} has a backup from {}", it.time))
                .or_else(|| blocks_new_volume(&state, volume, &store, list).map(unreadable)),
            Err(error) => Some(unreadable(error)),
        };
        decide(&leader, volume, reason).await;
    }
}

fn could_fill(state: &State, backup: &Backup, volume: &Volume) -> bool {
    let Volume {
        object, slot, name, ..
    } = volume;
    state.owns_backup(object, &backup.object)
        && backup.volume == *name
        && (backup.slot == *slot
            || state.is_replicated(object, *slot)
                && state.group_slots(object, *slot).contains(&backup.slot))
}

async fn decide(leader: &LeaderTerm, volume: &Volume, reason: Option<String>) {
    if volume.hold != reason.as_deref().map(kelson_model::text::message)
        && let Err(error) = leader
            .propose(Command::AdvanceVolumes(AdvanceVolumes::Hold(
                volume.id, reason,
            )))
            .await
    {
        tracing::warn!(volume = %volume.id, %error, "cannot record whether a volume waits for a restore");
    }
}
