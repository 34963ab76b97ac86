//! Serves the audit log: changes from the replicated state, and denied requests from each member's
//! files.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{Query, Request, State as Shared};
use axum::http::Uri;
use futures_util::future::join_all;
use kelson_model::audit::{AuditList, AuditRow, RefusedList, RefusedRow};
use kelson_model::id::{Index, MemberId};
use kelson_model::summary::Paged;
use kelson_state::State;
use kelson_state::record::AuditRecord;
use serde::Deserialize;
use tokio::time::timeout;

use crate::api::forward::{forward_request, hops};
use crate::api::http::{HttpError, HttpResult, offload, reply};
use crate::api::lists::filter::Terms;
use crate::api::lists::page::{Paging, SortKey};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::configuration::record_export::audit_row;
use crate::handle::kernel::Kernel;

/// Maximum rows per response.
const MAX_ROWS: usize = 1000;
/// How long a request waits for a new record.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long another member may take.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum size of another member's response.
const MAX_LIST_BYTES: usize = 4 << 20;

/// The query parameters of `/v1/audit`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuditQuery {
    /// Return records after this index. By default, the newest are returned.
    since: Option<u64>,
    /// Maximum number of records.
    limit: Option<usize>,
    /// Whether to wait if there is no new record.
    wait: bool,
    q: Option<String>,
    sort: Option<String>,
    offset: Option<usize>,
}

/// Lists the audit records after an index, or else the newest.
pub(crate) async fn list(Shared(kernel): Shared<Kernel>, uri: Uri) -> HttpResult {
    let query = Query::<AuditQuery>::try_from_uri(&uri);
    let Query(query) = query.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let mut state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    if query.q.is_some() || query.sort.is_some() || query.offset.is_some() {
        return offload(move || page(&state, &query)).await;
    }
    if let Some(since) = query.since.filter(|_| query.wait) {
        let mut view = kernel.watch();
        let has_new = |state: &State| state.audit.last().is_some_and(|it| it.index.0 > since);
        if let Ok(Ok(newer)) = timeout(LONG_POLL_TIMEOUT, view.wait_for(has_new)).await {
            state = newer.clone();
        }
    }
    let limit = query.limit.unwrap_or(MAX_ROWS).min(MAX_ROWS);
    let skipped = match query.since {
        Some(_) => 0,
        None => state.audit.len().saturating_sub(limit),
    };
    let since = Index(query.since.unwrap_or_default());
    let mut records = state.audit.after(since).skip(skipped);
    let rows: Vec<AuditRow> = records
        .by_ref()
        .take(limit)
        .map(|record| audit_row(record))
        .collect();
    let is_all = records.next().is_none();
    let last = rows.last().map(|row| row.index).or(query.since);
    let index = last.filter(|_| !is_all).unwrap_or(state.index.0);
    let gap = query.since.is_some_and(|since| since < state.audit_floor.0);
    reply(AuditList::new(index, gap, rows))
}

/// A page of the retained entries that match `q`.
fn page(state: &State, query: &AuditQuery) -> HttpResult {
    if query.since.is_some() || query.wait {
        return Err(HttpError::bad_request(
            "`since` and `wait` cannot be combined with `q`, `sort` or `offset`",
        ));
    }
    let mut terms = Terms::parse(query.q.as_deref())?;
    let rows = state.audit.iter().map(|it| &**it).filter(|it| {
        terms.occur_in(format_args!(
            "{} {} {} {}",
            it.by.actor, it.by.via, it.action, it.target
        ))
    });
    let paging = Paging {
        sort: query.sort.as_deref(),
        offset: query.offset,
        limit: Some(query.limit.unwrap_or(MAX_ROWS).min(MAX_ROWS)),
        is_continued: false,
    };
    let (page, total) = paging.apply::<&AuditRecord>(
        rows.collect(),
        &[
            ("index", &|it| SortKey::Number(it.index.0)),
            ("actor", &|it| SortKey::text(&it.by.actor)),
            ("what", &|it| SortKey::text(&it.action)),
        ],
    )?;
    let gap = state.audit_floor.0 > 0;
    let list = AuditList::new(
        state.index.0,
        gap,
        page.into_iter().map(audit_row).collect(),
    );
    reply(Paged { list, total })
}

/// Lists the denials of all reachable members, or only the local ones for a forwarded request.
pub(crate) async fn list_denials(Shared(kernel): Shared<Kernel>, request: Request) -> HttpResult {
    let is_for_all = hops(&request) == 0;
    drop(request);
    let mut rows = kernel.denial_log().newest().await;
    let mut unreachable = Vec::new();
    if is_for_all {
        let own = kernel.member().id();
        let others = kernel.member().members().into_iter();
        let others = others.filter(|member| member.id != own);
        let requests = others.map(|member| {
            let kernel = kernel.clone();
            async move {
                let result = timeout(
                    MEMBER_TIMEOUT,
                    fetch_denials(&kernel, member.id, &member.address),
                )
                .await;
                let result = result.ok().flatten();
                result.ok_or_else(|| MemberId(member.id).to_string())
            }
        });
        for result in join_all(requests).await {
            match result {
                Ok(theirs) => rows.extend(theirs),
                Err(member) => unreachable.push(member),
            }
        }
        rows.sort();
    }
    reply(RefusedList::new(rows, unreachable))
}

async fn fetch_denials(kernel: &Kernel, member: u64, address: &str) -> Option<Vec<RefusedRow>> {
    let request = Request::get("/v1/audit/refused").body(Body::empty()).ok()?;
    let answer = forward_request(kernel, member, address, request)
        .await
        .ok()?;
    let bytes = axum::body::to_bytes(answer.into_body(), MAX_LIST_BYTES).await;
    let list: RefusedList = serde_json::from_slice(&bytes.ok()?).ok()?;
    Some(list.items)
}
