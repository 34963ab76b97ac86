//! The history of sources, a page at a time.

use axum::extract::{Query, State as Shared};
use axum::http::Uri;
use kelson_model::history::Happening;
use kelson_model::view::List;
use serde::Deserialize;

use super::http::{Answered, Failure, reply};
use super::reads::{self, Freshness};
use crate::kernel::Kernel;

/// Rows, their changes and fields in one answer, about.
const PAGE: usize = 2000;

/// What is asked for.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Question {
    /// Only rows with a lower number.
    before: Option<u64>,
    /// Only those of this source.
    source: Option<String>,
    /// The maximum number of rows.
    limit: Option<usize>,
}

/// The newest rows that are asked for, the newest first; none: there are no more.
pub(super) async fn list(Shared(kernel): Shared<Kernel>, uri: Uri) -> Answered {
    let question = Query::<Question>::try_from_uri(&uri);
    let Query(question) = question.map_err(|error| Failure::bad(error.body_text()))?;
    let state = reads::state(&kernel, Freshness::Linearizable).await?;
    let mut told = 0;
    let rows = state.history.iter().rev().map(AsRef::as_ref);
    let rows: Vec<&Happening> = rows
        .filter(|it| question.before.is_none_or(|before| it.number < before))
        .filter(|it| {
            question
                .source
                .as_ref()
                .is_none_or(|name| it.source == *name)
        })
        .take(question.limit.unwrap_or(PAGE))
        .take_while(|it| {
            let has_room = told < PAGE;
            told += 1 + it.named();
            has_room
        })
        .collect();
    reply(List::new("History", rows))
}
