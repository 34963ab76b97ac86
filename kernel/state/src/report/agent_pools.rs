//! Reports drift between agents and the expectations of an AgentPool.
//!
//! It is computed on request and not stored, so it is never stale, adds no cost to entries, and
//! leaves no healed items.

use kelson_model::agent::AgentState;
use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::object::{DriftPolicy, Namespace};
use kelson_model::placement::matches_pattern;
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use kelson_model::principal::Principal;
use serde_json::Value;

use crate::object::Object;
use crate::placement::attribute;
use crate::record::Agent;
use crate::state::State;

/// Maximum number of attributes listed per pool. The rest are counted.
const MAX_LISTED: usize = 100;

/// One item for each drifted pool in `namespace`, or in all for `None`.
pub(crate) fn drift(state: &State, namespace: Option<&Namespace>) -> Vec<DriftItem> {
    let pools = state.objects_of_kind(AGENT_POOL);
    let pools = pools.filter(|(key, _)| namespace.is_none_or(|it| *it == key.namespace));
    pools
        .filter_map(|(_, pool)| pool_drift(state, pool))
        .collect()
}

/// The drift of one pool, if any.
pub fn pool_drift(state: &State, pool: &Object) -> Option<DriftItem> {
    let spec: PoolSpec = serde_json::from_str(pool.spec.text()).ok()?;
    let has = |agent: &Agent, (name, pattern): (&String, &String)| {
        attribute(agent, name).is_some_and(|value| matches_pattern(value, pattern))
    };
    let field = |path: String, op: &str, desired: Value, live: Value| FieldDrift {
        path,
        op: op.to_owned(),
        desired,
        live,
        changed_by: None,
    };
    let (mut fields, mut ready, mut more, mut since) = (Vec::new(), 0_u64, 0_u64, pool.changed_at);
    for agent in state.agents.values() {
        if agent.state == AgentState::Gone || !spec.select.iter().all(|it| has(agent, it)) {
            continue;
        }
        ready += u64::from(agent.state == AgentState::Ready);
        for (name, pattern) in spec.attributes.iter().filter(|it| !has(agent, *it)) {
            since = since.max(agent.state_at);
            if fields.len() >= MAX_LISTED {
                more += 1;
                continue;
            }
            let live = attribute(agent, name);
            let op = live.map_or("removed", |_| "changed");
            let path = format!("agents/{}/{name}", agent.description.name);
            fields.push(field(path, op, pattern.as_str().into(), live.into()));
        }
    }
    if more > 0 {
        fields.push(field("more".to_owned(), "added", Value::Null, more.into()));
    }
    if ready < spec.at_least {
        let lack = field(
            "ready".to_owned(),
            "changed",
            spec.at_least.into(),
            ready.into(),
        );
        fields.insert(0, lack);
    }
    (!fields.is_empty()).then(|| DriftItem {
        object: pool.key.clone(),
        task: None,
        plane: Plane::Agent,
        state: DriftState::Open,
        policy: DriftPolicy::Report,
        origin: pool.origin.clone(),
        fields,
        changed_by: Principal::new("unknown", "agent"),
        first_seen: since,
        healed_at: None,
        count: 1,
    })
}
