//! GET /v1/objects and GET /v1/status.

use axum::Extension;
use axum::extract::State as Shared;
use kelson_model::object::{Health, Sync};
use kelson_model::report::StatusReport;
use kelson_model::summary::Paged;
use kelson_model::view::List;
use kelson_state::access::Who;
use kelson_state::object::Object;
use kelson_state::{State, report};

use super::filter::{AnyOf, KeyFilter, Terms, allow_only, selector};
use super::page::{Paging, SortKey};
use crate::api::http::{Answered, Asked, Failure, offload, reply};
use crate::api::{members, reads, views};
use crate::kernel::Kernel;

pub(crate) async fn list(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    offload(move || {
        let (page, total) = select(&state, &asked)?;
        let items = page.iter().map(|it| views::object_view(&state, it));
        let list = List::new("ObjectList", items.collect());
        reply(Paged { list, total })
    })
    .await
}

pub(crate) async fn status(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, mut list) = read_status(&kernel, &who, &asked).await?;
    offload(move || {
        let (page, total) = select(&state, &asked)?;
        list.objects = page
            .iter()
            .map(|it| report::object_status(&state, it))
            .collect();
        reply(Paged { list, total })
    })
    .await
}

/// Returns the state and its status report without objects, both redacted for the caller.
pub(crate) async fn read_status(
    kernel: &Kernel,
    who: &Who,
    asked: &Asked,
) -> Result<(State, StatusReport), Failure> {
    let (state, namespace) = (asked.state(kernel).await?, asked.namespace()?);
    let state = reads::as_seen_by(kernel, who, state, namespace.as_ref());
    let mut status = report::status_report(&state, namespace.as_ref(), kernel.wall());
    status.late = kernel.hearts().late();
    if !status.network_problems.is_empty() && !reads::reads_all(kernel, who) {
        let summary = "some nodes report problems; the details need a cluster-wide role";
        status.network_problems = vec![summary.to_owned()];
    }
    status.members = members::of_several(kernel).await;
    Ok((state, status))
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

fn select<'a>(
    state: &'a State,
    asked: &Asked,
) -> Result<(Vec<&'a Object>, Option<usize>), Failure> {
    allow_only(
        asked,
        &["health", "selector", "source", "sync", "workloads"],
    )?;
    let (keys, selector) = (KeyFilter::parse(asked)?, selector(asked)?);
    let healths = AnyOf::<Health>::parse("health", asked.health.as_deref())?;
    let syncs = AnyOf::<Sync>::parse("sync", asked.sync.as_deref())?;
    let sources = AnyOf::<String>::parse("source", asked.source.as_deref())?;
    let mut terms = Terms::parse(asked.q.as_deref())?;
    let status = |object: &Object| report::object_status(state, object);
    let rows = state.objects.values().map(|it| &**it).filter(|object| {
        keys.accepts(&object.key)
            && asked
                .workloads
                .is_none_or(|it| it == object.workload.is_some())
            && sources.accepts(|it| object.source.as_ref() == Some(it))
            && selector.matches(&object.labels)
            && terms.occur_in(format_args!("{}", object.key))
    });
    let mut rows: Vec<&Object> = rows.collect();
    if !healths.is_empty() || !syncs.is_empty() {
        rows.retain(|object| {
            let status = status(object);
            healths.accepts(|it| *it == status.health) && syncs.accepts(|it| *it == status.sync)
        });
    }
    Paging::of(asked).apply::<&Object>(
        rows,
        &[
            ("name", &|it| SortKey::name(&it.key.name)),
            ("kind", &|it| SortKey::text(&it.key.kind)),
            ("namespace", &|it| SortKey::text(it.key.namespace.as_str())),
            ("health", &|it| {
                SortKey::Number(health_rank(status(it).health))
            }),
            ("sync", &|it| {
                SortKey::Number((status(it).sync == Sync::Synced).into())
            }),
            ("tasks", &|it| SortKey::Number(status(it).tasks.running)),
            ("changed", &|it| SortKey::Number(it.changed_at.0)),
        ],
    )
}
