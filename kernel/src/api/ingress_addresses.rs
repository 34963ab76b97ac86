//! The addresses of a Route's ingress nodes, which the reconciler matches against `cidr` rules
//! before it switches backends.

use std::net::IpAddr;
use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::id::AgentId;
use kelson_model::pool::AGENT_POOL;
use kelson_model::route::ROUTE;
use kelson_model::view::ObjectRow;
use kelson_state::endpoints::ip_of;
use kelson_state::object::Object;
use kelson_state::record::Agent;
use kelson_state::{RowKey, State};
use serde::Serialize;
use serde_json::value::RawValue;

/// An object as cluster-wide watchers get it, such as the reconciler and `kelson plan`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ReconcilerRow<'a> {
    #[serde(flatten)]
    row: ObjectRow<&'a RawValue>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ingress_addresses: Vec<Vec<IpAddr>>,
}

impl<'a> ReconcilerRow<'a> {
    pub(super) fn new(state: &State, object: &'a Object) -> Self {
        let addresses = state.route(object).map(|route| {
            let pool = route.ingress_pool.as_ref();
            let agents = state
                .ingress_agents()
                .filter(|agent| pool.is_none_or(|it| state.ingress_pools_of(agent).contains(it)));
            agents.map(|it| addresses_of(state, it)).collect()
        });
        Self {
            row: super::views::object_row(state, object),
            ingress_addresses: addresses.unwrap_or_default(),
        }
    }
}

/// The node's own address, and then those that it has in the task range.
fn addresses_of(state: &State, agent: &Agent) -> Vec<IpAddr> {
    let mut all = Vec::from_iter(ip_of(agent));
    all.extend(state.blocks_of(agent.id).iter().map(|it| it.node_address()));
    all
}

/// All Routes, if `keys` have changed an ingress node or a pool.
pub(super) fn changed_routes(
    before: Option<&State>,
    state: &State,
    keys: &[RowKey],
) -> Vec<RowKey> {
    let ingress = |state: &State, id: &AgentId| {
        let agent = state
            .agents
            .get(id)
            .filter(|it| it.state != AgentState::Gone)?;
        agent
            .proxy
            .as_ref()
            .filter(|it| it.ingress.is_some() || it.ingress_tls.is_some())?;
        Some((addresses_of(state, agent), agent.description.clone()))
    };
    let has_changed = keys.iter().any(|key| {
        matches!(key, RowKey::Object(it) if it.kind == AGENT_POOL)
            || matches!(key, RowKey::Agent(id) if before.is_none_or(|it| ingress(it, id) != ingress(state, id)))
    });
    if !has_changed {
        return Vec::new();
    }
    let routes = state.objects_of_kind(ROUTE);
    routes
        .map(|(key, _)| RowKey::Object(Arc::new(key.clone())))
        .collect()
}
