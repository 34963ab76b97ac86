//! RegisterAgent: attaches an agent, new or known.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::agent::{AgentDescription, AgentState};
use kelson_model::feature::Feature;
use kelson_model::id::AgentId;
use kelson_model::resources::Resources;
use kelson_model::session::SessionEnd;
use kelson_model::time::ClusterTime;
use serde::Deserialize;

use super::session::{session_over, unknown_agent};
use crate::compat;
use crate::context::Context;
use crate::lifecycle::{fill_reservations, update_health};
use crate::record::Agent;
use crate::reply::Reply;
use crate::state::State;

/// Attaches an agent.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RegisterAgent {
    /// Its existing ID; `None` for a new agent.
    pub agent: Option<AgentId>,
    /// Identifies its data directory.
    pub token: String,
    /// Increases with each start of the agent.
    pub incarnation: u64,
    /// Its self-description.
    pub description: AgentDescription,
    /// The ID of its cluster; empty if it has not learned it yet.
    #[serde(default)]
    pub cluster: String,
}

impl RegisterAgent {
    /// Whether this cluster version supports all of the agent's resources.
    pub fn is_supported_by(&self, cluster_version: u32) -> bool {
        self.clone().restricted_to(cluster_version) == *self
    }

    /// Strips the resources that this cluster version does not support. The agent attaches again
    /// once they are supported.
    #[must_use]
    pub fn restricted_to(mut self, cluster_version: u32) -> Self {
        compat::restrict_description(cluster_version, &mut self.description);
        self
    }
}

form!(RegisterAgent {
    agent,
    token,
    incarnation,
    description,
    cluster
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &RegisterAgent) -> Reply {
    if !command.cluster.is_empty() && command.cluster != state.cluster {
        let message = format!(
            "the agent belongs to the cluster {}, and this one is {}",
            command.cluster, state.cluster
        );
        return session_over(SessionEnd::OtherCluster, message);
    }
    let known = match command.agent {
        // An agent that lost the reply to its first registration retries with the same token.
        None => state.agent_by_token(&command.token).cloned(),
        Some(id) => match state.agents.get(&id) {
            Some(known) => Some(known.clone()),
            None if was_enrolled(state, id, command) => None,
            None => return unknown_agent(id),
        },
    };
    let description = Arc::new(command.description.clone());
    let attributes = Arc::new(description.attributes.clone().into_iter().collect());
    let is_restarted = known
        .as_ref()
        .is_some_and(|it| it.incarnation != command.incarnation);
    let was_lost = known
        .as_ref()
        .filter(|known| known.incarnation > 0)
        .is_some_and(|known| known.is_written_off || known.state == AgentState::Gone);
    let mut agent = match known {
        Some(known) if *known.token != command.token => {
            let message = format!("{} belongs to another data directory", known.id);
            return session_over(SessionEnd::OtherDirectory, message);
        }
        Some(known) if known.incarnation > command.incarnation => {
            let message = format!(
                "incarnation {} of {} is stale; {} has attached",
                command.incarnation, known.id, known.incarnation
            );
            return session_over(SessionEnd::Superseded, message);
        }
        Some(known) => {
            let range = description.ports;
            let used_in_range = known
                .used_ports
                .keys()
                .filter(|port| (range.first..=range.last).contains(*port))
                .count();
            let is_awaited = known.is_awaited && state.reports_volumes(&description);
            Agent {
                incarnation: command.incarnation,
                session: context.index,
                description,
                attributes,
                state: AgentState::Ready,
                state_since: context.now,
                state_at: context.wall,
                is_written_off: false,
                is_awaited,
                used_in_range: u32::try_from(used_in_range).unwrap_or(u32::MAX),
                capacity_version: state.next_capacity_version(),
                ..(*known).clone()
            }
        }
        None => Agent {
            id: command.agent.unwrap_or_else(|| state.next_agent()),
            token: command.token.as_str().into(),
            speaker: None,
            incarnation: command.incarnation,
            session: context.index,
            attributes,
            state: AgentState::Ready,
            state_since: context.now,
            state_at: context.wall,
            is_written_off: false,
            is_awaited: false,
            drain: None,
            cordon: None,
            claim: None,
            used: Resources::default(),
            used_ports: OrdMap::new(),
            used_in_range: 0,
            last_port: description.ports.last,
            taken_ports: OrdMap::new(),
            unfit_until: ClusterTime(0),
            proxy: None,
            health: None,
            used_devices: OrdMap::new(),
            reservations: Vec::new(),
            description,
            capacity_version: state.next_capacity_version(),
        },
    };
    super::simulated::on_register(state, context, &mut agent);
    super::ephemeral::on_register(state, context, &mut agent);
    let (id, name) = (agent.id, agent.description.name.clone());
    let mut resources = agent.description.resources.to_string();
    if agent.is_overcommitted() {
        resources.push_str(
            "; its tasks use more than that and keep running, and no new tasks start there until capacity is free",
        );
    }
    let event = if was_lost {
        let message = format!(
            "{id} ({name}) is back with {resources}; lost tasks that still run there are stopped"
        );
        context.event("AgentBack", None, message)
    } else {
        let message = format!("{id} ({name}) attached with {resources}");
        context.event("AgentAttached", None, message)
    };
    state.push_event(event);
    state.put_agent(agent);
    state.touch_lease(id);
    if is_restarted {
        // The new process may be of a release that would never withdraw these.
        update_health(state, context, id, |it| {
            (it.reported, it.probes) = Default::default()
        });
    }
    fill_reservations(state, context, Some(id));
    Reply::Attached {
        agent: id,
        session: context.index,
    }
}

/// Whether an unknown agent joined this cluster. A gap below the ID counter is an ephemeral agent
/// that was deleted, or one that joined in entries that a quorum recovery lost.
fn was_enrolled(state: &State, id: AgentId, command: &RegisterAgent) -> bool {
    state.has(Feature::LostEnrollments)
        && id <= state.last_agent
        && command.cluster == state.cluster
        && state.agent_by_token(&command.token).is_none()
}
