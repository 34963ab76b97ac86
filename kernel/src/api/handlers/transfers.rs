//! Lists moves and restores, and previews a restore.

use std::collections::{BTreeMap, BTreeSet};

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::backup_status::Backup;
use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::volume_transfer::{
    ChangeVolumes, RestorePreview, RestoreQuery, RestoreVolumes, RestoredObject,
};
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::Command;
use kelson_state::report::transfers::transfer_view;
use kelson_state::{Entry, Reply, State};

use crate::api::http::{self, HttpError, HttpResult, QueryParams, offload, reply};
use crate::backups::{Selection, origin, restored_object, select};
use crate::handle::kernel::Kernel;

pub(crate) async fn list(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let (state, limit) = (params.state(&kernel).await?, params.namespace()?);
    let visible = state.transfers.values().filter(|it| {
        limit
            .as_ref()
            .is_none_or(|limit| it.object.namespace.is_within(limit))
    });
    let mut items = Vec::from_iter(visible.map(|it| transfer_view(it)));
    items.sort_by_key(|it| it.id);
    http::list("TransferList", items)
}

/// The slot, name and store of each volume with `backup`.
fn protected(state: &State, key: &ObjectKey) -> Vec<(u32, String, String)> {
    let declared = state.slot_groups(key).into_iter().flatten().flatten();
    let slots = BTreeSet::from_iter(
        declared
            .chain(state.volumes_of(key).map(|it| it.slot))
            .chain([0]),
    );
    let volumes = slots.into_iter().flat_map(|slot| {
        state
            .slot_requests(key, slot)
            .into_iter()
            .map(move |it| (slot, it.name))
    });
    volumes
        .filter_map(|(slot, name)| {
            state
                .slot_backup(key, slot, &name)
                .map(|it| (slot, name, it.store))
        })
        .collect()
}

/// Lists the objects that have a volume with `backup` and without data.
pub(crate) async fn restorable(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let (state, limit) = (params.state(&kernel).await?, params.namespace()?);
    offload(move || {
        let objects = state.objects.values().filter(|object| {
            let key = &object.key;
            limit.as_ref().is_none_or(|it| key.namespace.is_within(it))
                && object.spec.text().contains("\"backup\"")
                && protected(&state, key)
                    .iter()
                    .any(|(slot, name, _)| !state.has_data(key, *slot, name))
        });
        http::list("ObjectKeyList", objects.map(|it| &it.key).collect())
    })
    .await
}

/// The stores to search: the named one, those of the object, or all of the source's namespace.
fn stores(
    state: &State,
    key: &ObjectKey,
    from: &Namespace,
    query: &RestoreQuery,
) -> BTreeSet<String> {
    let mut names = BTreeSet::from_iter(query.store.clone());
    if names.is_empty() && query.from_name.is_none() && *from == key.namespace {
        names.extend(protected(state, key).into_iter().map(|it| it.2));
    }
    if names.is_empty() {
        let all = state
            .objects
            .range(ObjectKey::new(BACKUP_STORE, from.clone(), "")..)
            .map(|it| it.0);
        names.extend(
            all.take_while(|it| it.kind == BACKUP_STORE && it.namespace == *from)
                .map(|it| it.name.clone()),
        );
    }
    names
}

fn refused(message: String) -> HttpError {
    HttpError::new(
        StatusCode::CONFLICT,
        Code::TransferRefused,
        message,
        "see `kelson backup list`",
    )
}

pub(crate) async fn preview(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
    body: Bytes,
) -> HttpResult {
    let query: RestoreQuery =
        serde_json::from_slice(&body).map_err(|it| HttpError::bad_request(it.to_string()))?;
    let state = params.state(&kernel).await?;
    let key = params.object(&state)?.key.clone();
    let from = query
        .from_namespace
        .as_ref()
        .unwrap_or(&key.namespace)
        .clone();
    if from != key.namespace {
        let allowed = kernel.allow(&who, &[Role::Admin], &AccessScope::ClusterWide);
        allowed.map_err(|it| HttpError::from_refusal(StatusCode::FORBIDDEN, it))?;
    }
    let is_whole = query.slot.is_none() && query.volume.is_none() && !query.without_dependencies;
    let mut dependencies = state.own_dependencies(&key);
    // A copy of an instance may have no backups of its own.
    let is_copy = query.from_name.is_some() || from != key.namespace;
    dependencies.retain(|it| is_whole && (is_copy || !protected(&state, it).is_empty()));
    let backups = list_stores(&kernel, &state, &key, &from, &query).await?;
    let mut others = Vec::new();
    for dependency in dependencies.into_iter().rev() {
        let suffix = dependency.name.strip_prefix(&key.name).unwrap_or_default();
        let own = RestoreQuery {
            from_kind: Some(dependency.kind.clone()),
            from_name: query.from_name.as_ref().map(|it| format!("{it}{suffix}")),
            store: None,
            to: None,
            ..query.clone()
        };
        let backups = list_stores(&kernel, &state, &dependency, &from, &own).await?;
        others.push((
            dependency,
            RestoreQuery {
                backup: None,
                ..own
            },
            backups,
        ));
    }
    offload(move || {
        let state = kernel.state();
        let selection = select(&state, &key, &query, backups, !others.is_empty());
        let mut selections = vec![(key, selection.map_err(refused)?)];
        for (dependency, query, backups) in others {
            let selection = select_dependency(&state, &dependency, &query, backups, &selections);
            let selection = selection.map_err(refused)?;
            selections.extend((!selection.is_empty()).then_some((dependency, selection)));
        }
        let mask = query.mask;
        let has_mask = |(key, selection): &(ObjectKey, Selection)| {
            let mut volumes = selection.iter();
            volumes.any(|((_, name), backup)| commands(&state, (key, name), backup, mask).1)
        };
        if mask == Some(true) && !selections.iter().any(has_mask) {
            return Err(refused("no selected volume has a `backup.mask`".to_owned()));
        }
        let mut objects = selections
            .iter()
            .map(|it| restored_object(&state, it, mask));
        let own = objects
            .next()
            .ok_or_else(|| refused("nothing is selected".to_owned()))?;
        let request = RestoreVolumes {
            object: own.object,
            from,
            to: query.to,
            volumes: own.volumes,
            emptied: own.emptied,
            only_missing: query.only_missing,
            dependencies: objects.collect(),
        };
        let mut preview = RestorePreview {
            request,
            steps: selections
                .iter()
                .flat_map(|it| steps(&state, it, mask))
                .collect(),
            backups: selections
                .into_iter()
                .flat_map(|it| it.1.into_values())
                .collect(),
            agents: Vec::new(),
            replaced: Vec::new(),
            stopped: Vec::new(),
        };
        if !preview.backups.is_empty() {
            rehearse(&kernel, state, &mut preview)?;
        }
        reply(preview)
    })
    .await
}

/// The backups in the stores that may have those of an object.
async fn list_stores(
    kernel: &Kernel,
    state: &State,
    key: &ObjectKey,
    from: &Namespace,
    query: &RestoreQuery,
) -> Result<Vec<Backup>, HttpError> {
    let near = state
        .volumes_of(key)
        .map(|it| it.agent)
        .find(|it| state.is_agent_ready(*it));
    let (stores, mut backups) = (stores(state, key, from, query), Vec::new());
    if stores.is_empty() {
        return Err(refused(format!("namespace {from} has no BackupStore")));
    }
    for store in stores {
        let listed = kernel.list_backups(from, &store, query.to.or(near)).await;
        let listed =
            listed.map_err(|why| refused(format!("cannot read the store {store}: {why}")))?;
        // Only the object's own record tells which of its backups is the last.
        let unreadable = match *from == key.namespace && query.from_name.is_none() {
            true => crate::backups::blocks_restore(state, key, &store, &listed),
            false => listed.errors.first(),
        };
        if let Some(why) = unreadable.filter(|_| query.backup.is_none()) {
            return Err(refused(format!(
                "the newest backup in {store} may be unreadable, so choose one with --backup: {why}"
            )));
        }
        backups.extend(listed.items);
    }
    Ok(backups)
}

/// Selects the last backups of a dependency that precede those of its users, so that it refers to
/// no data that they lack.
fn select_dependency(
    state: &State,
    key: &ObjectKey,
    query: &RestoreQuery,
    mut backups: Vec<Backup>,
    selected: &[(ObjectKey, Selection)],
) -> Result<Selection, String> {
    let users = selected
        .iter()
        .filter(|it| state.own_dependencies(&it.0).contains(key));
    let Some(first) = users.flat_map(|it| it.1.values()).min_by_key(|it| it.time) else {
        return Ok(Selection::new());
    };
    let name = query.from_name.as_ref().unwrap_or(&key.name);
    if protected(state, key).is_empty() && backups.iter().all(|it| it.object.name != *name) {
        return Ok(Selection::new());
    }
    backups.retain(|it| it.time <= first.time);
    select(state, key, query, backups, false).map_err(|why| {
        format!(
            "the dependency {key} cannot be restored to {}: {why}; --without-dependencies leaves it as it is",
            first.time
        )
    })
}

/// Whether the restore of a backup into a volume runs `load`, and whether it runs a mask.
fn commands(
    state: &State,
    (key, name): (&ObjectKey, &str),
    backup: &Backup,
    mask: Option<bool>,
) -> (bool, bool) {
    let commands = state.restore_commands(key, name, &origin(backup, mask));
    let commands = commands.ok().flatten();
    commands.map_or((false, false), |it| {
        (it.load.is_some(), !it.masks.is_empty())
    })
}

/// Describes what happens to dumps, and to data that has a mask or leaves its namespace.
fn steps(
    state: &State,
    (key, selection): &(ObjectKey, Selection),
    mask: Option<bool>,
) -> BTreeSet<String> {
    let mut steps = BTreeSet::new();
    for ((_, name), backup) in selection {
        let commands = |mask| commands(state, (key, name), backup, mask);
        let volume = format!("{name} of {}/{}", key.kind, key.name);
        steps.extend(backup.file.as_ref().map(|file| match commands(mask).0 {
            true => {
                format!("{volume} starts empty, and gets no traffic until `load` has read {file}")
            }
            false => format!(
                "{volume} gets only the file {file}, which the workload has to load when it starts"
            ),
        }));
        if commands(mask).1 {
            steps.insert(format!(
                "{volume} gets no traffic until `mask` has succeeded"
            ));
        } else if commands(Some(true)).1 {
            steps.insert(format!(
                "{volume} is not masked; --mask runs its `backup.mask`"
            ));
        } else if backup.object.namespace != key.namespace {
            steps.insert(format!("{volume} is not masked: it has no `backup.mask`"));
        }
    }
    steps
}

/// Applies the request to a copy of the state, and adds its effects to the preview.
fn rehearse(
    kernel: &Kernel,
    mut state: State,
    preview: &mut RestorePreview,
) -> Result<(), HttpError> {
    let command = Command::ChangeVolumes(ChangeVolumes::Restore(Box::new(preview.request.clone())));
    let entry = Entry {
        principal: Principal::kernel(),
        at: state.time,
        wall: kernel.wall(),
        term: state.term,
        client: None,
        since: None,
        asked: None,
        command,
    };
    let index = Index(state.index.0 + 1);
    if let Reply::Refused(refusal) = kelson_state::apply(&mut state, index, &entry) {
        return Err(HttpError::from_refusal(StatusCode::CONFLICT, refusal));
    }
    if let Some(transfer) = state.active_transfer(index) {
        for RestoredObject {
            object, volumes, ..
        } in preview.request.objects()
        {
            let new = transfer
                .parts
                .iter()
                .filter_map(|it| state.volumes.get(&it.volume));
            let agents = BTreeMap::from_iter(
                new.filter(|it| it.object == object)
                    .map(|it| (it.slot, it.agent)),
            );
            let agents = volumes.iter().filter_map(|it| agents.get(&it.slot));
            preview.agents.extend(agents.map(ToString::to_string));
        }
        preview.replaced.extend(
            state
                .replaced_by(transfer)
                .iter()
                .map(|it| format!("{} ({}, slot {})", it.id, it.name, it.slot)),
        );
        preview
            .stopped
            .extend(state.tasks_of_slots(&transfer.slots).iter().map(|it| {
                match state.is_agent_ready(it.agent()) {
                    true => it.name(),
                    false => format!(
                        "{} (may run on until {} is reachable)",
                        it.name(),
                        it.agent()
                    ),
                }
            }));
    }
    Ok(())
}
