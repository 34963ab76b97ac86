//! GET /v1/objects and GET /v1/status.

use axum::Extension;
use axum::extract::State as Shared;
use kelson_model::object::{Health, ObjectKey, Sync};
use kelson_model::report::{ObjectStatus, StatusReport};
use kelson_model::summary::Paged;
use kelson_model::time::WallTime;
use kelson_model::view::List;
use kelson_state::authz::Requester;
use kelson_state::object::Object;
use kelson_state::{State, report};

use super::filter::{AnyOf, KeyFilter, Terms, allow_only, selector};
use super::page::{Paging, SortKey};
use super::statuses::{StatusCache, StatusRow, Statuses};
use crate::api::handlers::members;
use crate::api::http::{HttpError, HttpResult, QueryParams, offload, reply};
use crate::api::{read_consistency, views};
use crate::handle::kernel::Kernel;

pub(crate) async fn list(
    Shared(kernel): Shared<Kernel>,
    Extension(cache): Extension<StatusCache>,
    params: QueryParams,
) -> HttpResult {
    let state = params.state(&kernel).await?;
    offload(move || {
        let statuses = cache.get(&state, false);
        let (page, total) = select(&state, &statuses, &params)?;
        let items = page.iter().map(|it| views::object_view(&state, it.object));
        let list = List::new("ObjectList", items.collect());
        reply(Paged { list, total })
    })
    .await
}

pub(crate) async fn status(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Requester>,
    Extension(cache): Extension<StatusCache>,
    params: QueryParams,
) -> HttpResult {
    with_status(kernel, who, cache, params, |read, params| {
        let (page, total) = select(read.state, read.statuses, params)?;
        let mut list = read.report;
        list.objects = page
            .iter()
            .map(|it| status_at(read.state, it.object, read.now))
            .collect();
        reply(Paged { list, total })
    })
    .await
}

/// A state and its status, redacted for the caller.
pub(crate) struct StatusRead<'a> {
    pub(crate) state: &'a State,
    pub(crate) statuses: &'a Statuses,
    /// The report without objects.
    pub(crate) report: StatusReport,
    pub(crate) reads_all: bool,
    pub(crate) now: WallTime,
}

/// An object's status with the symptoms that its health does not show.
pub(crate) fn status_at(state: &State, object: &Object, now: WallTime) -> ObjectStatus {
    let mut status = report::object_status(state, object);
    if status.health == Health::Healthy
        && let Some(it) = report::explain_symptom(state, object, now)
    {
        let parts = Vec::from_iter(status.message.into_iter().chain([it.message]));
        (status.reason, status.message) = (Some(it.reason), Some(parts.join("; ")));
    }
    status
}

/// Reads the status and builds the response from it, both on a blocking thread.
pub(crate) async fn with_status(
    kernel: Kernel,
    who: Requester,
    cache: StatusCache,
    params: QueryParams,
    respond: fn(StatusRead<'_>, &QueryParams) -> HttpResult,
) -> HttpResult {
    let (state, namespace) = (params.state(&kernel).await?, params.namespace()?);
    let members = members::rows_for_status(&kernel).await;
    offload(move || {
        let reads_all = read_consistency::reads_all(&kernel, &who);
        let redacted_to = namespace.as_ref().filter(|_| !reads_all);
        let state = match redacted_to {
            Some(namespace) => state.redacted_for(namespace),
            None => state,
        };
        let mut report = params.namespaces()?.status_report(&state, kernel.wall());
        (report.late, report.members) = (kernel.watchdog().unhealthy(), members);
        if !reads_all {
            report.node_conditions.clear();
        }
        if !report.network_problems.is_empty() && !reads_all {
            let summary = "some nodes report problems; the details need a cluster-wide role";
            report.network_problems = vec![summary.to_owned()];
        }
        let read = StatusRead {
            state: &state,
            statuses: &cache.get(&state, redacted_to.is_some()),
            report,
            reads_all,
            now: kernel.wall(),
        };
        respond(read, &params)
    })
    .await
}

/// Orders the worst health first.
pub(crate) fn health_rank(health: Health) -> u64 {
    match health {
        Health::Degraded => 0,
        Health::Missing => 1,
        Health::Unknown => 2,
        Health::Progressing => 3,
        Health::Suspended => 4,
        Health::Healthy => 5,
    }
}

/// Parses the `after` parameter, `KIND/NAMESPACE/NAME`, whose kind may be in any case.
fn parse_cursor(state: &State, text: &str) -> Result<ObjectKey, HttpError> {
    let key = text.split_once('/').and_then(|(given, rest)| {
        let known = state.kinds().filter(|it| it.eq_ignore_ascii_case(given));
        let kind = known.min_by_key(|it| *it != given).unwrap_or(given);
        let (namespace, name) = rest.rsplit_once('/')?;
        Some(ObjectKey::new(kind, namespace.parse().ok()?, name))
    });
    key.ok_or_else(|| HttpError::bad_request("invalid `after`: expected KIND/NAMESPACE/NAME"))
}

fn select<'a>(
    state: &'a State,
    statuses: &'a Statuses,
    params: &QueryParams,
) -> Result<(Vec<StatusRow<'a>>, Option<usize>), HttpError> {
    allow_only(
        params,
        &["after", "health", "selector", "source", "sync", "workloads"],
    )?;
    let (keys, selector) = (KeyFilter::parse(params)?, selector(params)?);
    let healths = AnyOf::<Health>::parse("health", params.health.as_deref())?;
    let syncs = AnyOf::<Sync>::parse("sync", params.sync.as_deref())?;
    let sources = AnyOf::<String>::parse("source", params.source.as_deref())?;
    let mut terms = Terms::parse(params.q.as_deref())?;
    let after = params.after.as_deref().map(|it| parse_cursor(state, it));
    let after = after.transpose()?;
    let matches = |row: &StatusRow<'a>| {
        let object = row.object;
        keys.accepts(&object.key)
            && Some(&object.key) > after.as_ref()
            && params
                .workloads
                .is_none_or(|it| it == object.workload.is_some())
            && sources.accepts(|it| object.source.as_ref() == Some(it))
            && selector.matches(&object.labels)
            && terms.occur_in(format_args!("{}", object.key))
            && healths.accepts(|it| *it == row.status().health)
            && syncs.accepts(|it| *it == row.status().sync)
    };
    let rows = match params.name.as_deref() {
        Some(name) => {
            let objects = state.objects_named(name, keys.single_namespace());
            let rows = objects.into_iter().map(|it| StatusRow::uncached(state, it));
            rows.filter(matches).collect()
        }
        None => statuses.rows(state).filter(matches).collect(),
    };
    Paging::from_params(params).apply::<StatusRow<'a>>(
        rows,
        &[
            ("name", &|it| SortKey::name(&it.object.key.name)),
            ("kind", &|it| SortKey::text(&it.object.key.kind)),
            ("namespace", &|it| {
                SortKey::text(it.object.key.namespace.as_str())
            }),
            ("health", &|it| {
                SortKey::Number(health_rank(it.status().health))
            }),
            ("sync", &|it| {
                SortKey::Number((it.status().sync == Sync::Synced).into())
            }),
            ("tasks", &|it| SortKey::Number(it.status().tasks.running)),
            ("changed", &|it| SortKey::Number(it.object.changed_at.0)),
        ],
    )
}
