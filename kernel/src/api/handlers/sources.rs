//! `GET /v1/sources`: sources with their settings, and their rollback targets.

use std::collections::BTreeMap;

use axum::Extension;
use axum::extract::State as Shared;
use axum::http::StatusCode;
use kelson_model::access::Role;
use kelson_model::code::Code;
use kelson_model::declared::{self, ApprovalMode};
use kelson_model::repository::{SourceSettings, SourceView};
use kelson_model::source::SourceRecord;
use kelson_state::State;
use kelson_state::authz::{AccessScope, Requester};
use kelson_state::report::next_promotion;
use serde::Deserialize;

use crate::api::http::{HttpError, HttpResult, QueryParams, list, offload, reply};
use crate::api::namespace_filter::NamespaceFilter;
use crate::api::{read_consistency, rollback_plan};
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
    let (state, namespaces) = (params.state(&kernel).await?, params.namespaces()?);
    offload(move || sources(&kernel, &who, state, &namespaces)).await
}

fn sources(
    kernel: &Kernel,
    who: &Requester,
    state: State,
    namespaces: &NamespaceFilter,
) -> HttpResult {
    let state = read_consistency::as_seen_by(kernel, who, state, namespaces.root.as_ref());
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for object in state.objects.values() {
        if let Some(source) = object.source.as_deref()
            && namespaces.contains(&object.key.namespace)
        {
            *counts.entry(source).or_default() += 1;
        }
    }
    let is_readable = |settings: &SourceSettings| {
        let place = AccessScope::In(settings.object.namespace.clone());
        kernel.allow(who, &[Role::Reader], &place).is_ok()
    };
    let statuses = namespaces.status_report(&state, kernel.wall()).sources;
    let views = statuses.into_iter().map(|status| {
        let healthy = state.sources.get(&status.name).and_then(|it| it.healthy());
        SourceView {
            settings: settings(&state, &status.name).filter(is_readable),
            objects: counts.get(status.name.as_str()).copied().unwrap_or(0),
            healthy_since: healthy.map(|(_, since)| since.to_string()),
            operator_namespace: state
                .operator_namespace(&status.name)
                .map(|it| it.to_string()),
            promotion: next_promotion(&state, &status.name),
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

pub(crate) async fn rollback_target(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    params: QueryParams,
) -> HttpResult {
    let state = params.state(&kernel).await?;
    let source = params
        .source
        .ok_or_else(|| HttpError::bad_request("`source` is required"))?;
    let scope = AccessScope::for_namespace(state.operator_namespace(&source).as_ref());
    if let Err(mut refusal) = kernel.allow(&who, &[Role::Reader], &scope) {
        kernel.record_denial(&who, "/v1/history/rollback", &refusal);
        refusal.hint = "this source is not limited to your namespace; roll back one workload with `kelson rollout undo`".to_owned();
        return Err(HttpError::from_refusal(StatusCode::FORBIDDEN, refusal));
    }
    find(&state, &source)?;
    offload(move || reply(rollback_plan::plan(&state, &source).unwrap_or_default())).await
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
