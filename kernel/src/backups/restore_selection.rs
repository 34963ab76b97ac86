//! Matches the backups of one object to the volumes of another, or of itself.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::{Backup, BackupRun};
use kelson_model::feature::Feature;
use kelson_model::object::ObjectKey;
use kelson_model::time::WallTime;
use kelson_model::volume_transfer::{BackupOrigin, RestoreQuery, RestoredObject, RestoredVolume};
use kelson_state::State;

/// The backup for each slot and volume name.
pub(crate) type Selection = BTreeMap<(u32, String), Backup>;

/// The volume that a backup fills. That of a group goes to its first member, which starts first.
fn destination(
    state: &State,
    key: &ObjectKey,
    query: &RestoreQuery,
    backup: &Backup,
    is_sole_volume: bool,
) -> Option<(u32, String)> {
    let slot = match query
        .slot
        .filter(|_| query.backup.is_some() || backup.role.is_some())
    {
        Some(slot)
            if query.backup.is_some() || state.group_slots(key, slot).contains(&backup.slot) =>
        {
            slot
        }
        _ if backup.role.is_some() => state.group_slots(key, backup.slot).start,
        _ if query.backup.is_some() && state.is_shared_volume(key) => 0,
        _ => backup.slot,
    };
    // An object that is scaled to zero can be restored before it starts.
    let is_wanted = match query.slot {
        Some(only) => slot == only,
        None => state
            .slot_groups(key)
            .is_none_or(|it| it.iter().any(|it| it.contains(&slot) || it.start == slot)),
    };
    let mut names = Vec::from_iter(state.slot_requests(key, slot).into_iter().map(|it| it.name));
    if names.contains(&backup.volume) || !is_sole_volume || query.from_name.is_none() {
        names.retain(|it| *it == backup.volume);
    }
    names.retain(|name| query.volume.as_ref().is_none_or(|it| it == name));
    let [name] = <[String; 1]>::try_from(names).ok()?;
    (is_wanted && !(query.only_missing && state.has_data(key, slot, &name))).then_some((slot, name))
}

/// The time of the first backup of each run.
type RunStarts = BTreeMap<BackupRun, WallTime>;

fn run_start(starts: &RunStarts, backup: &Backup) -> WallTime {
    let start = backup.run.as_ref().and_then(|it| starts.get(it));
    start.copied().unwrap_or(backup.time)
}

/// Removes the backups of runs that a crash or retention has left incomplete. If one backup of a
/// run is unverified, all are.
fn keep_complete_runs(backups: &mut Vec<Backup>) {
    let run_of = |it: &Backup| Some((it.cluster.clone(), it.slot, it.run.clone()?));
    let mut runs = BTreeMap::<_, (usize, bool)>::new();
    for backup in &*backups {
        if let Some(run) = run_of(backup) {
            let (count, is_unverified) = runs.entry(run).or_default();
            (*count, *is_unverified) = (*count + 1, *is_unverified || backup.unverified);
        }
    }
    backups.retain_mut(|backup| {
        let Some((run, found)) = run_of(backup).and_then(|it| runs.get_key_value(&it)) else {
            return true;
        };
        backup.unverified = found.1;
        found.0 >= run.2.volumes
    });
}

/// Checks that no selected backup is of a run whose other backups were passed over. A volume that
/// has lost its `backup` since such a run is left out.
fn check_runs(
    state: &State,
    key: &ObjectKey,
    backups: &[Backup],
    selection: &mut Selection,
) -> Result<(), String> {
    for ((slot, name), chosen) in selection.clone() {
        let is_partner =
            |it: &&Backup| it.run.is_some() && (it.slot, &it.run) == (chosen.slot, &chosen.run);
        let other = backups.iter().filter(is_partner).find(|partner| {
            let selected = selection.get(&(slot, partner.volume.clone()));
            selected.is_some_and(|it| it.id != partner.id)
        });
        let Some(other) = other else { continue };
        let is_backed_up = |name: &str| state.backup_spec(key, name).is_some();
        if is_backed_up(&name) || !is_backed_up(&other.volume) {
            return Err(format!(
                "the backups of '{name}' and '{}' are of different runs; choose a run with --backup {}, or one volume with --volume",
                other.volume,
                chosen.short_id()
            ));
        }
        selection.remove(&(slot, name));
    }
    Ok(())
}

/// Selects the newest verified backups, of the nearest origin. With an ID, it selects that backup,
/// and for the slot's other volumes those of its run, or else the nearest in time. `is_unit`
/// extends that to the other slots.
pub(crate) fn select(
    state: &State,
    key: &ObjectKey,
    query: &RestoreQuery,
    mut backups: Vec<Backup>,
    is_unit: bool,
) -> Result<Selection, String> {
    let name = query.from_name.as_ref().unwrap_or(&key.name);
    let kind = query
        .from_kind
        .as_ref()
        .or(query.from_name.is_none().then_some(&key.kind));
    backups.retain(|it| {
        (it.object.name == *name || query.from_name.is_none() && state.owns_backup(key, &it.object))
            && kind.is_none_or(|kind| kind.eq_ignore_ascii_case(&it.object.kind))
    });
    if BTreeSet::from_iter(backups.iter().map(|it| &it.object.kind)).len() > 1 {
        return Err(format!(
            "objects of several kinds named {name} have backups; write KIND/NAME"
        ));
    }
    let named = query.backup.as_ref().map(|id| {
        match Vec::from_iter(backups.iter().filter(|it| it.id.starts_with(id))).as_slice() {
            [one] => Ok(Backup::clone(one)),
            [] => Err(format!("{name} has no backup {id}")),
            _ => Err(format!("the IDs of several backups start with '{id}'")),
        }
    });
    let named = named.transpose()?;
    if query.volume.is_none() {
        keep_complete_runs(&mut backups);
    }
    let mut starts = RunStarts::new();
    for backup in &backups {
        if let Some(run) = &backup.run {
            let start = starts.entry(run.clone()).or_insert(backup.time);
            *start = backup.time.min(*start);
        }
    }
    match &named {
        Some(named) if backups.iter().all(|it| it.id != named.id) => {
            return Err(format!(
                "the store lacks the backups that were taken together with {}; `--volume {}` restores it alone",
                named.short_id(),
                named.volume
            ));
        }
        Some(named) => {
            backups.retain(|it| {
                it.id == named.id
                    || (it.slot, &it.volume) != (named.slot, &named.volume)
                        && it.cluster == named.cluster
                        && (is_unit || it.slot == named.slot)
            });
            backups.sort_by_key(|it| {
                (
                    it.id != named.id,
                    named.run.is_none() || it.run != named.run,
                    it.unverified,
                    run_start(&starts, it)
                        .0
                        .abs_diff(run_start(&starts, named).0),
                )
            });
        }
        None => {
            backups.sort_by_cached_key(|it| {
                let store = ObjectKey::new(BACKUP_STORE, it.object.namespace.clone(), &it.store);
                (
                    state.restore_origin_rank(key, &store, &it.cluster),
                    !it.unverified,
                    it.time.0,
                )
            });
            backups.reverse();
        }
    }
    let is_sole_volume = BTreeSet::from_iter(backups.iter().map(|it| &it.volume)).len() == 1;
    let (mut selection, mut seen, mut by_role) =
        (Selection::new(), BTreeSet::new(), BTreeMap::new());
    for backup in backups
        .iter()
        .filter(|it| seen.insert((it.slot, &it.volume)))
    {
        // A group that has changed its method is restored by the newer one only.
        let group = (state.group_slots(key, backup.slot).start, &backup.volume);
        if *by_role.entry(group).or_insert(backup.role.is_some()) == backup.role.is_some()
            && let Some(to) = destination(
                state,
                key,
                query,
                backup,
                is_sole_volume || named.as_ref() == Some(backup),
            )
        {
            selection.entry(to).or_insert_with(|| backup.clone());
        }
    }
    check_runs(state, key, &backups, &mut selection)?;
    match (
        selection.is_empty() && !query.only_missing,
        backups.is_empty(),
    ) {
        (true, true) => Err(format!("{name} has no backups")),
        (true, false) => Err(format!(
            "no backup of {name} matches a slot and volume of {key}; choose with --from, --backup, --slot and --volume"
        )),
        (false, _) => Ok(selection),
    }
}

/// The slots of the groups that are restored from one member's backup. Any data that they kept
/// would be newer than their primary's.
fn emptied(state: &State, key: &ObjectKey, selection: &Selection) -> Vec<u32> {
    let wanted = state.slot_groups(key).into_iter().flatten().flatten();
    let all = wanted.chain(state.volumes_of(key).map(|it| it.slot));
    let restored = selection
        .iter()
        .filter(|((slot, _), it)| it.role.is_some() && state.is_replicated(key, *slot));
    let groups = Vec::from_iter(restored.map(|((slot, _), _)| state.group_slots(key, *slot)));
    Vec::from_iter(BTreeSet::from_iter(
        all.filter(|slot| groups.iter().any(|it| it.contains(slot))),
    ))
}

pub(crate) fn origin(backup: &Backup, mask: Option<bool>) -> BackupOrigin {
    BackupOrigin {
        mask,
        ..backup.into()
    }
}

/// The part of a restore request for one object.
pub(crate) fn restored_object(
    state: &State,
    (key, selection): &(ObjectKey, Selection),
    mask: Option<bool>,
) -> RestoredObject {
    let volumes = selection.iter().map(|((slot, name), it)| RestoredVolume {
        slot: *slot,
        name: name.clone(),
        store: it.store.clone(),
        backup: it.id.clone(),
        origin: (it.file.is_some() || it.object.namespace != key.namespace || mask.is_some())
            .then(|| origin(it, mask))
            .filter(|_| state.has(Feature::DumpLoads)),
    });
    RestoredObject {
        object: key.clone(),
        volumes: volumes.collect(),
        emptied: emptied(state, key, selection),
    }
}
