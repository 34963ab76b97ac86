//! Finds the objects of kinds that run a task on every agent, and their eligible agents.

use std::ops::Bound;

use kelson_model::agent::AgentState;
use kelson_model::capability::Capability;
use kelson_model::id::AgentId;
use kelson_model::object::ObjectKey;
use kelson_model::template::TaskTemplate;
use kelson_state::State;
use kelson_state::placement::{Matchers, missing_capability};
use kelson_state::record::Agent;

/// The objects of all per-agent kinds.
pub(crate) fn per_agent_objects(state: &State) -> impl Iterator<Item = &ObjectKey> {
    let descriptions = state.frameworks.values();
    let descriptions = descriptions.filter_map(|framework| framework.description.as_ref());
    let kinds = descriptions.flat_map(|description| &description.kinds);
    kinds
        .filter(|kind| kind.is_per_agent())
        .flat_map(|kind| state.objects_of_kind(&kind.kind))
        .map(|(key, _)| key)
}

/// The eligible agents after `after`, in order, each with whether it accepts tasks now. A draining
/// agent is included until all tasks of other kinds have left. One that lacks a capability is
/// included but accepts none, so that it keeps its older task.
pub(crate) fn suitable_agents<'a>(
    state: &'a State,
    object: &ObjectKey,
    template: &'a TaskTemplate,
    after: AgentId,
) -> impl Iterator<Item = (AgentId, bool)> + 'a {
    let matchers = Matchers::new(state, Some(&object.namespace), &template.placement);
    let agents = state
        .agents
        .range((Bound::Excluded(after), Bound::Unbounded));
    agents
        .filter(move |(_, agent)| {
            let suits = matchers
                .constraints()
                .iter()
                .all(|it| it.matches(agent) || Capability::required_by(it.constraint).is_some());
            agent.state != AgentState::Gone
                && !agent.is_idle_simulation()
                && suits
                && !is_drained(state, agent)
        })
        .map(move |(id, agent)| {
            (
                *id,
                agent.is_schedulable() && missing_capability(agent, template).is_none(),
            )
        })
}

/// Whether an object's kind runs a task on every agent.
pub(crate) fn is_per_agent(state: &State, key: &ObjectKey) -> bool {
    let framework = state.framework_for(&key.kind, &key.namespace);
    let kind = framework.and_then(|framework| framework.kind(&key.kind));
    kind.is_some_and(|(_, kind)| kind.is_per_agent())
}

/// Whether only per-agent tasks remain on a draining agent.
fn is_drained(state: &State, agent: &Agent) -> bool {
    agent.drain.is_some()
        && state
            .tasks_on(agent.id)
            .all(|task| task.state().is_terminal() || is_per_agent(state, task.object()))
}
