//! `GET /v1/sources`: sources with their settings, and their rollback targets.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::{Query, State as Shared};
use axum::http::{StatusCode, Uri};
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{self, ApprovalMode};
use kelson_model::history::{Happening, last_good};
use kelson_model::object::Namespace;
use kelson_model::repository::{RollbackTarget, SourceSettings, SourceView};
use kelson_model::source::SourceRecord;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::{State, report};
use serde::Deserialize;

use crate::api::http::{HttpError, HttpResult, QueryParams, list, offload, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SourceQuery {
    /// The source's full name.
    pub(crate) source: String,
}

pub(crate) async fn list_sources(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    let (state, namespace) = (params.state(&kernel).await?, params.namespace()?);
    offload(move || sources(&kernel, &who, state, namespace)).await
}

fn sources(
    kernel: &Kernel,
    who: &Requester,
    state: State,
    namespace: Option<Namespace>,
) -> HttpResult {
    let state = read_consistency::as_seen_by(kernel, who, state, namespace.as_ref());
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for object in state.objects.values() {
        if let Some(source) = object.source.as_deref()
            && namespace
                .as_ref()
                .is_none_or(|it| *it == object.key.namespace)
        {
            *counts.entry(source).or_default() += 1;
        }
    }
    let is_readable = |settings: &SourceSettings| {
        let place = AccessScope::In(settings.object.namespace.clone());
        kernel.allow(who, &[Role::Reader], &place).is_ok()
    };
    let statuses = report::status_report(&state, namespace.as_ref(), kernel.wall()).sources;
    let views = statuses.into_iter().map(|status| {
        let healthy = state.sources.get(&status.name).and_then(|it| it.healthy());
        SourceView {
            settings: settings(&state, &status.name).filter(is_readable),
            objects: counts.get(status.name.as_str()).copied().unwrap_or(0),
            healthy_since: healthy.map(|(_, since)| since.to_string()),
            status,
        }
    });
    list("SourceList", views.collect())
}

fn settings(state: &State, source: &str) -> Option<SourceSettings> {
    let spec = state.declaration(source)?;
    Some(SourceSettings {
        object: declared::source_key(source)?,
        after: spec.preceding_environment(source),
        soak_ms: spec.soak.map(|it| it.0),
        needs_approval: spec.approve == ApprovalMode::Manual,
        url: spec.git.as_ref().map(|it| it.url.clone()),
        path: spec.git.and_then(|it| it.path),
        overlay: spec.overlay,
    })
}

pub(crate) async fn rollback_target(Shared(kernel): Shared<Kernel>, uri: Uri) -> HttpResult {
    let query =
        Query::try_from_uri(&uri).map_err(|error| HttpError::bad_request(error.body_text()))?;
    let Query(SourceQuery { source }) = query;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    find(&state, &source)?;
    // The search is quadratic in the worst case.
    let search = tokio::task::spawn_blocking(move || {
        let rows = state.history.iter().rev().filter(|it| it.source == source);
        let rows: Vec<Happening> = rows.map(|it| Happening::clone(it)).collect();
        last_good(&rows).cloned()
    });
    let revision = search
        .await
        .map_err(|error| HttpError::unavailable(error.to_string()))?;
    reply(RollbackTarget { revision })
}

/// Looks up a source by its full name.
pub(crate) fn find<'a>(state: &'a State, source: &str) -> Result<&'a SourceRecord, HttpError> {
    state
        .sources_in_order()
        .find(|it| it.name == source)
        .ok_or_else(|| {
            let message = format!("source \"{source}\" does not exist");
            let hint = "use a full name from `kelson source`, such as Source/shop";
            HttpError::new(StatusCode::NOT_FOUND, Code::NoSuchObject, message, hint)
        })
}
