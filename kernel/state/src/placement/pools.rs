//! Selects the agents of an AgentPool.

use kelson_model::placement::matches_pattern;
use kelson_model::pool::PoolSpec;

use super::matchers::attribute;
use crate::record::Agent;

/// Whether a pool selects an agent, which may be gone.
pub fn is_in_pool(pool: &PoolSpec, agent: &Agent) -> bool {
    let listed = pool.ingress.as_ref().and_then(|it| it.agents.as_ref());
    let matches = |(name, pattern): (&String, &String)| {
        attribute(agent, name).is_some_and(|value| matches_pattern(value, pattern))
    };
    agent.incarnation > 0
        && !agent.is_idle_simulation()
        && pool.select.iter().all(matches)
        && listed.is_none_or(|it| it.contains(&agent.id.to_string()))
}
