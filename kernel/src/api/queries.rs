//! HTTP handlers that read the state: objects, tasks, agents and reports.

use axum::Extension;
use axum::extract::State as Shared;
use kelson_model::declared;
use kelson_model::object::ObjectKey;
use kelson_model::view::KindView;
use kelson_scheduling::rebalance::{Wish, plan_moves};
use kelson_state::access::Who;
use kelson_state::object::Object;
use kelson_state::report;

use crate::api::http::{Answered, Asked, Failure, list, reply};
use crate::api::{members, reads, views};
use crate::kernel::Kernel;

pub(super) async fn status(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    let state = reads::as_seen_by(&kernel, &who, state, namespace.as_ref());
    let mut status = report::status_report(&state, namespace.as_ref(), kernel.wall());
    status.late = kernel.hearts().late();
    if !status.network_problems.is_empty() && !reads::reads_all(&kernel, &who) {
        let summary = "some nodes report problems; the details need a cluster-wide role";
        status.network_problems = vec![summary.to_owned()];
    }
    status.members = members::of_several(&kernel).await;
    reply(status)
}

pub(super) async fn tasks(
    Shared(kernel): Shared<Kernel>,
    Extension(who): Extension<Who>,
    asked: Asked,
) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    reply(report::task_list(
        &reads::as_seen_by(&kernel, &who, state, namespace.as_ref()),
        namespace.as_ref(),
        asked.all.unwrap_or(false),
    ))
}

pub(super) async fn agents(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    list(
        "AgentList",
        state
            .agents
            .values()
            .map(|agent| views::agent_view(&state, agent))
            .collect(),
    )
}

pub(super) async fn namespaces(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, within) = (asked.state(&kernel).await?, asked.namespace()?);
    let views = views::namespace_views(&state, within.as_ref());
    list("NamespaceList", views)
}

pub(super) async fn volumes(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    list(
        "VolumeList",
        views::volume_views(&state, namespace.as_ref()),
    )
}

pub(super) async fn rebalance(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let usual = Wish::default();
    let wish = Wish {
        most: asked.most.unwrap_or(usual.most),
        empties: asked.empty.unwrap_or(usual.empties),
    };
    let planned = tokio::task::spawn_blocking(move || plan_moves(&state, wish)).await;
    let moves = planned.map_err(|error| Failure::unavailable(error.to_string()))?;
    list("MoveList", moves)
}

pub(super) async fn list_frameworks(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, now) = (asked.state(&kernel).await?, kernel.now());
    let memory = kernel.memory();
    list(
        "FrameworkList",
        state
            .frameworks
            .values()
            .map(|framework| views::framework_view(&state, framework, &memory, now))
            .collect(),
    )
}

pub(super) async fn drift(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let namespace = asked.namespace()?;
    reply(report::drift_report(
        &asked.state(&kernel).await?,
        namespace.as_ref(),
    ))
}

pub(super) async fn events(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let wanted = if asked.name.is_some() {
        Some(asked.object(&state)?.key.clone())
    } else {
        None
    };
    let (since, namespace) = (asked.since.unwrap_or(0), asked.namespace()?);
    let is_about = |object: Option<&ObjectKey>| match (&wanted, &namespace) {
        (Some(wanted), _) => object == Some(wanted),
        (None, Some(wanted)) => object.is_some_and(|object| object.namespace == *wanted),
        (None, None) => true,
    };
    let is_meant = |event: &&std::sync::Arc<kelson_model::event::Event>| {
        event.index.0 > since && is_about(event.object.as_ref())
    };
    list(
        "EventList",
        state
            .events
            .iter()
            .filter(is_meant)
            .map(|event| views::event_view(event))
            .collect(),
    )
}

pub(super) async fn objects(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let (state, namespace) = (asked.state(&kernel).await?, asked.namespace()?);
    let is_meant = |object: &&std::sync::Arc<Object>| {
        namespace
            .as_ref()
            .is_none_or(|wanted| object.key.namespace == *wanted)
    };
    list(
        "ObjectList",
        state
            .objects
            .values()
            .filter(is_meant)
            .map(|object| views::object_view(&state, object))
            .collect(),
    )
}

pub(super) async fn object(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    reply(views::object_view(&state, asked.object(&state)?))
}

/// The last fetch for a Source or an Environment.
pub(super) async fn last_fetch(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let source = declared::name_of(&asked.object(&state)?.key);
    reply(kernel.metrics().fetches().last(&state, &source))
}

pub(super) async fn kinds(Shared(kernel): Shared<Kernel>, asked: Asked) -> Answered {
    let state = asked.state(&kernel).await?;
    let described = state
        .frameworks
        .values()
        .filter_map(|framework| Some((framework.key.name.clone(), framework.description.clone()?)));
    let items = described.flat_map(|(name, description)| {
        description
            .kinds
            .iter()
            .map(|kind| KindView {
                framework: name.clone(),
                kind: kind.clone(),
            })
            .collect::<Vec<_>>()
    });
    list("KindList", items.collect())
}
