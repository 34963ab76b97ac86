//! Where agents are not as an AgentPool expects them.
//!
//! Nothing of it is kept: it is read off the agents when somebody asks, so it is never stale, costs
//! an entry nothing, and leaves no healed item behind.

use kelson_model::agent::AgentState;
use kelson_model::drift::{DriftItem, DriftState, FieldDrift, Plane};
use kelson_model::object::{DriftPolicy, Namespace};
use kelson_model::placement::is_like;
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use kelson_model::principal::Principal;
use serde_json::Value;

use crate::object::Object;
use crate::placement::attribute;
use crate::record::Agent;
use crate::state::State;

/// Most attributes that are listed of one pool; of the others the number is.
const LISTED: usize = 100;

/// An item for each pool that is not as expected; `namespace` absent: of all.
pub(crate) fn drift(state: &State, namespace: Option<&Namespace>) -> Vec<DriftItem> {
    let pools = state.objects_of_kind(AGENT_POOL);
    let pools = pools.filter(|(key, _)| namespace.is_none_or(|it| *it == key.namespace));
    pools.filter_map(|(_, pool)| of_pool(state, pool)).collect()
}

/// How a pool is not as expected.
pub fn of_pool(state: &State, pool: &Object) -> Option<DriftItem> {
    let spec: PoolSpec = serde_json::from_str(pool.spec.text()).ok()?;
    let has = |agent: &Agent, (name, pattern): (&String, &String)| {
        attribute(agent, name).is_some_and(|value| is_like(value, pattern))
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
            if fields.len() >= LISTED {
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
