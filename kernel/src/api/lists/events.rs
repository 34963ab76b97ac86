//! GET /v1/events.

use axum::extract::State as Shared;
use kelson_model::event::Event;
use kelson_model::object::ObjectKey;
use kelson_model::summary::Paged;
use kelson_model::view::List;

use super::filter::{Terms, allow_only};
use super::page::{Paging, SortKey};
use crate::api::http::{HttpResult, QueryParams, offload, reply};
use crate::api::views;
use crate::handle::kernel::Kernel;

pub(crate) async fn list(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    allow_only(&params, &[])?;
    let state = params.state(&kernel).await?;
    offload(move || {
        let wanted = params
            .name
            .as_ref()
            .map(|_| params.object(&state))
            .transpose()?;
        let (since, namespace) = (params.since.unwrap_or(0), params.namespace()?);
        let is_about = |object: Option<&ObjectKey>| match (wanted, &namespace) {
            (Some(wanted), _) => object == Some(&wanted.key),
            (None, Some(wanted)) => object.is_some_and(|object| object.namespace == *wanted),
            (None, None) => true,
        };
        let mut terms = Terms::parse(params.q.as_deref())?;
        let all = state.events.iter().map(|it| &**it);
        let rows = all
            .filter(|it| it.index.0 > since && is_about(it.object.as_ref()))
            .filter(|it| {
                let object = it
                    .object
                    .as_ref()
                    .map(ToString::to_string)
                    .unwrap_or_default();
                terms.occur_in(format_args!(
                    "{} {object} {} {}",
                    it.reason, it.message, it.by.actor
                ))
            });
        let (page, total) = Paging::from_params(&params).apply::<&Event>(
            rows.collect(),
            &[
                ("index", &|it| SortKey::Number(it.index.0)),
                ("reason", &|it| SortKey::text(&it.reason)),
            ],
        )?;
        let list = List::new(
            "EventList",
            page.into_iter().map(views::event_view).collect(),
        );
        reply(Paged { list, total })
    })
    .await
}
