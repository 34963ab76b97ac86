//! Lists moves and restores, and previews a restore.

use std::collections::BTreeSet;

use axum::Extension;
use axum::body::Bytes;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::backup_spec::BACKUP_STORE;
use kelson_model::code::Code;
use kelson_model::id::Index;
use kelson_model::object::{Namespace, ObjectKey};
use kelson_model::principal::Principal;
use kelson_model::volume_transfer::{
    ChangeVolumes, RestorePreview, RestoreQuery, RestoreVolumes, RestoredVolume,
};
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::command::Command;
use kelson_state::report::transfers::transfer_view;
use kelson_state::{Entry, Reply, State};

use super::restore_selection::{emptied, select};
use crate::api::http::{self, HttpError, HttpResult, QueryParams, offload, reply};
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
    let near = state
        .volumes_of(&key)
        .map(|it| it.agent)
        .find(|it| state.is_agent_ready(*it));
    let (stores, mut backups) = (stores(&state, &key, &from, &query), Vec::new());
    if stores.is_empty() {
        return Err(refused(format!("namespace {from} has no BackupStore")));
    }
    for store in stores {
        let listed = kernel.list_backups(&from, &store, query.to.or(near)).await;
        let listed =
            listed.map_err(|why| refused(format!("cannot read the store {store}: {why}")))?;
        if let Some(why) = listed.errors.first().filter(|_| query.backup.is_none()) {
            return Err(refused(format!(
                "the newest backup in {store} may be unreadable, so choose one with --backup: {why}"
            )));
        }
        backups.extend(listed.items);
    }
    offload(move || {
        let state = kernel.state();
        let selection = select(&state, &key, &query, backups).map_err(refused)?;
        let volumes = selection.iter().map(|((slot, name), it)| RestoredVolume {
            slot: *slot,
            name: name.clone(),
            store: it.store.clone(),
            backup: it.id.clone(),
            origin: None,
        });
        let request = RestoreVolumes {
            emptied: emptied(&state, &key, &selection),
            object: key,
            from,
            to: query.to,
            volumes: volumes.collect(),
            only_missing: query.only_missing,
            dependencies: Vec::new(),
        };
        let mut preview = RestorePreview {
            request,
            backups: selection.into_values().collect(),
            agents: Vec::new(),
            replaced: Vec::new(),
            stopped: Vec::new(),
            steps: Vec::new(),
        };
        if !preview.backups.is_empty() {
            rehearse(&kernel, state, &mut preview)?;
        }
        reply(preview)
    })
    .await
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
        preview
            .agents
            .extend(transfer.parts.iter().map(|it| it.agent.to_string()));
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
