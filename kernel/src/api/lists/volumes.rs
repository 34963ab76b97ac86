//! GET /v1/volumes.

use axum::extract::State as Shared;
use kelson_model::summary::Paged;
use kelson_model::view::List;
use kelson_model::volume::VolumeState;
use kelson_state::record::Volume;

use super::agents::{AgentFilter, AgentNames};
use super::filter::{AnyOf, KeyFilter, Terms, allow_only};
use super::page::{Paging, SortKey};
use crate::api::http::{HttpResult, QueryParams, offload, reply};
use crate::api::views;
use crate::handle::kernel::Kernel;

pub(crate) async fn list(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    allow_only(&params, &["agent", "state"])?;
    let state = params.state(&kernel).await?;
    offload(move || {
        let keys = KeyFilter::parse(&params)?;
        let (agents, names) = (AgentFilter::parse(&state, &params), AgentNames::of(&state));
        let states = AnyOf::<VolumeState>::parse("state", params.states.as_deref())?;
        let mut terms = Terms::parse(params.q.as_deref())?;
        let rows = state.volumes.values().map(|it| &**it).filter(|volume| {
            let (id, name, object, agent) = (volume.id, &volume.name, &volume.object, volume.agent);
            keys.accepts(object)
                && agents.accepts(agent)
                && states.accepts(|it| *it == volume.state)
                && terms.occur_in(format_args!(
                    "{id} {name} {object} {agent} {}",
                    names.get(agent)
                ))
        });
        let (page, total) = Paging::from_params(&params).apply::<&Volume>(
            rows.collect(),
            &[
                ("id", &|it| SortKey::Number(it.id.0)),
                ("name", &|it| SortKey::name(&it.name)),
                ("object", &|it| {
                    SortKey::Text(&it.object.name, it.slot.into())
                }),
                ("agent", &|it| SortKey::name(names.get(it.agent))),
                ("size", &|it| SortKey::Number(it.size.0)),
                ("state", &|it| SortKey::text(it.state.as_str())),
            ],
        )?;
        let items = page.iter().map(|it| views::volume_view(&state, it));
        let list = List::new("VolumeList", items.collect());
        reply(Paged { list, total })
    })
    .await
}
