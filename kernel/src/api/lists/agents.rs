//! GET /v1/agents, and the agent filter of other lists.

use std::cell::OnceCell;
use std::collections::HashMap;

use axum::extract::State as Shared;
use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::summary::Paged;
use kelson_model::view::List;
use kelson_state::State;
use kelson_state::record::Agent;
use serde::Deserialize;

use super::filter::{AnyOf, Terms, allow_only, selector};
use super::page::{Paging, SortKey};
use crate::api::http::{HttpError, HttpResult, QueryParams, offload, reply};
use crate::api::views;
use crate::handle::kernel::Kernel;

/// An agent's state combined with its drain and cordon, the most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Availability {
    Unreachable,
    Draining,
    Cordoned,
    Ready,
    Gone,
}

impl Availability {
    pub(crate) fn of(agent: &Agent) -> Self {
        match agent.state {
            AgentState::Ready if agent.drain.is_some() => Self::Draining,
            AgentState::Ready if agent.cordon.is_some() => Self::Cordoned,
            AgentState::Ready => Self::Ready,
            AgentState::Unreachable => Self::Unreachable,
            AgentState::Gone => Self::Gone,
        }
    }
}

/// The `agent` parameter: an ID, or a name that several agents may share.
pub(super) struct AgentFilter(Option<Vec<AgentId>>);

impl AgentFilter {
    pub(super) fn parse(state: &State, params: &QueryParams) -> Self {
        let given = params.agent.as_deref().filter(|it| !it.is_empty());
        Self(given.map(|given| match given.parse() {
            Ok(id) => vec![id],
            Err(_) => {
                let named = state
                    .agents
                    .values()
                    .filter(|it| it.description.name == given);
                named.map(|it| it.id).collect()
            }
        }))
    }

    /// The accepted agents, unless all are.
    pub(super) fn ids(&self) -> Option<&[AgentId]> {
        self.0.as_deref()
    }

    pub(super) fn accepts(&self, agent: AgentId) -> bool {
        self.0
            .as_ref()
            .is_none_or(|it| it.binary_search(&agent).is_ok())
    }
}

/// Agent names, indexed on first use for a scan that looks one up per row.
pub(super) struct AgentNames<'a>(&'a State, OnceCell<HashMap<AgentId, &'a str>>);

impl<'a> AgentNames<'a> {
    pub(super) fn of(state: &'a State) -> Self {
        Self(state, OnceCell::new())
    }

    pub(super) fn get(&self, agent: AgentId) -> &'a str {
        let names = self.1.get_or_init(|| {
            self.0
                .agents
                .values()
                .map(|it| (it.id, it.description.name.as_str()))
                .collect()
        });
        names.get(&agent).copied().unwrap_or_default()
    }
}

pub(crate) async fn list(Shared(kernel): Shared<Kernel>, params: QueryParams) -> HttpResult {
    let state = params.state(&kernel).await?;
    offload(move || {
        let (page, total) = Paging::from_params(&params).apply::<&Agent>(
            select(&state, &params)?,
            &[
                ("id", &|it| SortKey::Number(it.id.0)),
                ("name", &|it| SortKey::name(&it.description.name)),
                ("state", &|it| SortKey::Number(Availability::of(it) as u64)),
                ("cpu", &|it| SortKey::Number(cpu_percent(it))),
                ("memory", &|it| SortKey::Number(memory_percent(it))),
                ("tasks", &|it| SortKey::Number(state.live_on(it.id))),
                ("version", &|it| SortKey::name(&it.description.version)),
            ],
        )?;
        let items = page.iter().map(|it| views::agent_view(&state, it));
        let list = List::new("AgentList", items.collect());
        reply(Paged { list, total })
    })
    .await
}

/// The agents that match the request's filters, by ID.
pub(crate) fn select<'a>(
    state: &'a State,
    params: &QueryParams,
) -> Result<Vec<&'a Agent>, HttpError> {
    allow_only(params, &["agent", "selector", "state"])?;
    let (agents, selector) = (AgentFilter::parse(state, params), selector(params)?);
    let states = AnyOf::<Availability>::parse("state", params.states.as_deref())?;
    let mut terms = Terms::parse(params.q.as_deref())?;
    let rows = state.agents.values().map(|it| &**it).filter(|agent| {
        let (id, about) = (agent.id, &agent.description);
        agents.accepts(id)
            && states.accepts(|it| *it == Availability::of(agent))
            && selector.matches(&about.attributes)
            && terms.occur_in(format_args!("{id} {} {}", about.name, about.address))
    });
    Ok(rows.collect())
}

pub(crate) fn cpu_percent(agent: &Agent) -> u64 {
    percent(agent.used.cpus.0, agent.description.resources.cpus.0)
}

pub(crate) fn memory_percent(agent: &Agent) -> u64 {
    percent(agent.used.memory.0, agent.description.resources.memory.0)
}

/// Rounds up, so that only an idle agent has 0.
fn percent(used: u64, capacity: u64) -> u64 {
    used.saturating_mul(100).div_ceil(capacity.max(1))
}
