//! Serves the paged history of sources.

use axum::extract::{Query, State as Shared};
use axum::http::Uri;
use kelson_model::history::Happening;
use kelson_model::view::List;
use serde::Deserialize;

use crate::api::http::{HttpError, HttpResult, reply};
use crate::api::read_consistency;
use crate::api::read_consistency::ReadConsistency;
use crate::handle::kernel::Kernel;

/// Approximate size of a page, counting rows, changes and fields.
const PAGE_SIZE: usize = 2000;

/// The query parameters of `/v1/history`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HistoryQuery {
    /// Only rows with a lower number.
    before: Option<u64>,
    /// Only those of this source.
    source: Option<String>,
    /// The maximum number of rows.
    limit: Option<usize>,
}

/// Lists matching rows, newest first. An empty page is the last.
pub(crate) async fn list(Shared(kernel): Shared<Kernel>, uri: Uri) -> HttpResult {
    let query = Query::<HistoryQuery>::try_from_uri(&uri);
    let Query(query) = query.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let state = read_consistency::state(&kernel, ReadConsistency::Linearizable).await?;
    let mut size = 0;
    let rows = state.history.iter().rev().map(AsRef::as_ref);
    let rows: Vec<&Happening> = rows
        .filter(|it| query.before.is_none_or(|before| it.number < before))
        .filter(|it| query.source.as_ref().is_none_or(|name| it.source == *name))
        .take(query.limit.unwrap_or(PAGE_SIZE))
        .take_while(|it| {
            let fits = size < PAGE_SIZE;
            size += 1 + it.change_count();
            fits
        })
        .collect();
    reply(List::new("History", rows))
}
