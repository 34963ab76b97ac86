//! Matches the backups of one object to the volumes of another, or of itself.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::Backup;
use kelson_model::object::ObjectKey;
use kelson_model::volume_transfer::RestoreQuery;
use kelson_state::State;

/// The backup for each slot and volume name.
pub(super) type Selection = BTreeMap<(u32, String), Backup>;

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

/// Selects the newest verified backups, of the nearest origin. With an ID, it selects that
/// backup, and those of the slot's other volumes that are nearest to it in time.
pub(super) fn select(
    state: &State,
    key: &ObjectKey,
    query: &RestoreQuery,
    mut backups: Vec<Backup>,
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
    match &named {
        Some(named) => {
            backups.retain(|it| {
                it.id == named.id
                    || it.volume != named.volume
                        && (&it.cluster, it.slot) == (&named.cluster, named.slot)
            });
            backups.sort_by_key(|it| {
                (
                    it.id != named.id,
                    it.unverified,
                    it.time.0.abs_diff(named.time.0),
                )
            });
        }
        None => {
            backups.sort_by_cached_key(|it| {
                let store = ObjectKey::new(BACKUP_STORE, it.object.namespace.clone(), &it.store);
                (
                    state.backup_origin_rank(&store, &it.cluster),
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
pub(super) fn emptied(state: &State, key: &ObjectKey, selection: &Selection) -> Vec<u32> {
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
