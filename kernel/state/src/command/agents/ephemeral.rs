//! Drains an ephemeral agent that announces its shutdown, marks it gone when that is due, and
//! later deletes its record.

use std::sync::Arc;

use kelson_model::agent::AgentState;
use kelson_model::feature::Feature;
use kelson_model::placement::ZONE_ATTRIBUTE;
use kelson_model::pool::{AGENT_POOL, PoolSpec};
use kelson_model::principal::Principal;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use serde::Deserialize as _;

use super::declare_gone::mark_gone_as;
use crate::context::Context;
use crate::placement::{attribute, is_in_pool};
use crate::record::{Agent, Drain};
use crate::state::State;

/// How long an ephemeral agent that is gone stays in the list.
const RETENTION: Millis = Millis(60 * 60_000);

/// Starts or ends the drain of an agent that is about to be stored as attached. An operator's drain
/// stays as it is.
pub(super) fn on_register(state: &mut State, context: &Context, agent: &mut Agent) {
    if !state.has(Feature::EphemeralAgents) {
        return;
    }
    let Some(deadline) = agent.departure() else {
        agent.drain.take_if(|it| it.is_for_shutdown());
        return;
    };
    if agent.drain.is_none() {
        agent.drain = Some(Arc::new(Drain {
            by: Principal::kernel(),
            reason: Drain::SHUTDOWN.to_owned(),
            since: context.now,
            at: context.wall,
            deadline: Some(deadline),
        }));
        let message = format!(
            "{} is drained: {}; remaining tasks are stopped after {deadline}",
            agent.id,
            Drain::SHUTDOWN
        );
        state.push_event(context.event("AgentDrained", None, message));
    }
}

/// Marks an agent gone if it is ephemeral and its time has come. Returns whether it did.
pub(super) fn remove_if_due(state: &mut State, context: &Context, agent: &Agent) -> bool {
    if !state.is_removal_due(agent, context.now) {
        return false;
    }
    let how = match state.is_departing(agent) {
        true => "has shut down and left the cluster".to_owned(),
        false => {
            let away = context.now.since(agent.state_since).rounded();
            format!("is ephemeral, and was removed after {away} without contact")
        }
    };
    mark_gone_as(state, context, agent.id, &how);
    true
}

/// Whether the record of an ephemeral agent has expired, and nothing depends on it any more.
pub fn is_agent_expired(state: &State, agent: &Agent, now: ClusterTime) -> bool {
    agent.state == AgentState::Gone
        && state.is_ephemeral(agent)
        && agent.state_since.after(RETENTION) <= now
        && agent.reservations.is_empty()
        && agent.claim.is_none()
        // Without its record, an agent that shares another's key could not return.
        && agent.speaker.is_none()
        && !state.block_leases.contains_key(&agent.id)
        && state.volumes_on(agent.id).next().is_none()
        && state.tasks_on(agent.id).all(|it| it.is_forgotten())
        && !is_pool_model(state, agent)
}

/// Whether an agent is the newest of a pool in its zone, from which the pool's size is computed.
fn is_pool_model(state: &State, agent: &Agent) -> bool {
    let zone = attribute(agent, ZONE_ATTRIBUTE);
    let pools = state.objects_of_kind(AGENT_POOL);
    let mut pools = pools.filter_map(|(_, it)| PoolSpec::deserialize(it.spec.value()).ok());
    pools.any(|pool| {
        let mut newer = state.agents.range(agent.id..).map(|it| it.1).skip(1);
        is_in_pool(&pool, agent)
            && !newer.any(|it| is_in_pool(&pool, it) && attribute(it, ZONE_ATTRIBUTE) == zone)
    })
}

/// Deletes the record of an agent if it has expired.
pub(super) fn delete_if_expired(state: &mut State, context: &Context, agent: &Agent) {
    if is_agent_expired(state, agent, context.now) {
        let (id, name) = (agent.id, &agent.description.name);
        let away = context.now.since(agent.state_since).rounded();
        let message = format!("{id} ({name}) is ephemeral, and was deleted {away} after it left");
        state.push_event(context.event("AgentDeleted", None, message));
        state.drop_gone_agent(id);
    }
}
