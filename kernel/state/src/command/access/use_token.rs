//! Joins a node to the cluster with a join token.

use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::agent::{AgentDescription, AgentState, Devices, PortRange};
use kelson_model::code::Code;
use kelson_model::enrol::Joining;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, Digest, Index, TokenId};
use kelson_model::request::Refusal;
use kelson_model::resources::Resources;
use kelson_model::time::{ClusterTime, WallTime};

use crate::command::cluster::member;
use crate::context::Context;
use crate::record::{Agent, JoinedNode};
use crate::reply::{Reply, refusal};
use crate::state::{State, invalid_token};

/// Maximum length of a node name or data directory ID.
const MAX_NAME_BYTES: usize = 64;

/// Joins a node. A retry with the same token and key gets the same ID. With a different data
/// directory it adds another agent, which uses the first one's connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UseToken {
    /// The join token's ID.
    pub token: TokenId,
    /// The hash of the presented secret.
    pub hash: Digest,
    /// The digest of the node's public key.
    pub key: Digest,
    /// Whether it joins as an agent or a member.
    pub joining: Joining,
}

impl UseToken {
    /// The ID that this node already has; `None` if it may join now.
    ///
    /// # Errors
    /// The token is invalid, is for another role, or is used up.
    pub fn joined_as(
        &self,
        state: &State,
        now: ClusterTime,
        wall: WallTime,
    ) -> Result<Option<u64>, Refusal> {
        let token = state.verify_token(self.token, &self.hash, now, wall)?;
        let role = self.joining.role();
        if token.role != role {
            let message = format!("this token is for an {}, not for an {role}", token.role);
            return Err(refusal(
                Code::TokenRefused,
                message,
                "create a token for that role: kelson token create",
            ));
        }
        let is_same = |joined: &&JoinedNode| match &self.joining {
            Joining::Agent { directory, .. } => {
                let agent = state.agents.get(&AgentId(joined.id));
                agent.is_some_and(|agent| *agent.token == **directory)
            }
            Joining::Member(_) => true,
        };
        let mut of_key = token.joined.iter().filter(|one| one.key == self.key);
        if let Some(again) = of_key.find(is_same) {
            return Ok(Some(again.id));
        }
        let used = u32::try_from(token.joined.len()).unwrap_or(u32::MAX);
        if used >= token.uses {
            return Err(invalid_token());
        }
        Ok(None)
    }
}

form!(UseToken {
    token,
    hash,
    key,
    joining
});

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &UseToken,
) -> Result<Reply, Refusal> {
    let (now, wall) = (context.now, context.wall);
    if let Some(id) = command.joined_as(state, now, wall)? {
        return Ok(Reply::Joined { id });
    }
    let token = state.verify_token(command.token, &command.hash, now, wall)?;
    let mut token = (**token).clone();
    let first = token.joined.iter().find(|one| one.key == command.key);
    let first = first.map(|first| AgentId(first.id));
    let id = match &command.joining {
        Joining::Agent { name, directory } => {
            admit_agent(state, context, command.token, name, directory, first)?.0
        }
        Joining::Member(description) => {
            member::admit(state, context, Some(&command.key), description)?.0
        }
    };
    token.joined.push(JoinedNode {
        key: command.key.clone(),
        id,
    });
    state.put_token(token);
    Ok(Reply::Joined { id })
}

/// Assigns an ID to an agent. It has no capacity until it attaches.
fn admit_agent(
    state: &mut State,
    context: &Context,
    token: TokenId,
    name: &str,
    directory: &str,
    speaker: Option<AgentId>,
) -> Result<AgentId, Refusal> {
    if name.len() > MAX_NAME_BYTES || directory.len() > MAX_NAME_BYTES {
        return Err(refusal(
            Code::TokenRefused,
            format!("node and directory names are limited to {MAX_NAME_BYTES} bytes"),
            "give another name with --name",
        ));
    }
    if let Some(known) = state.agent_by_token(directory).cloned() {
        // The data directory identifies the agent, and its tasks are still there.
        let id = known.id;
        let message = format!("{id} ({}) rejoined with {}", name, token);
        state.push_event(context.event("AgentJoined", None, message));
        state.put_agent(Agent {
            speaker,
            ..(*known).clone()
        });
        return Ok(id);
    }
    // A cloud may give the name of a vanished node to its replacement.
    let is_namesake = |it: &&Arc<Agent>| match it.state {
        AgentState::Gone => false,
        AgentState::Unreachable if state.is_ephemeral(it) => false,
        AgentState::Ready | AgentState::Unreachable => it.description.name == name,
    };
    if state.has(Feature::UniqueAgentNames)
        && let Some(other) = state.agents.values().find(is_namesake)
    {
        let id = other.id;
        return Err(refusal(
            Code::TokenRefused,
            format!("the agent {id} already has the name \"{name}\""),
            format!(
                "give another name with --name; if this node replaces it, first run `kelson agents gone {id}`"
            ),
        ));
    }
    let id = state.next_agent();
    let message = format!("{id} ({name}) joined with {token}");
    state.push_event(context.event("AgentJoined", None, message));
    let capacity_version = state.next_capacity_version();
    state.put_agent(Agent {
        id,
        token: directory.into(),
        speaker,
        incarnation: 0,
        session: Index::default(),
        description: Arc::new(AgentDescription {
            name: name.to_owned(),
            address: String::new(),
            resources: Resources::default(),
            devices: Devices::new(),
            ports: PortRange { first: 1, last: 1 },
            attributes: std::collections::BTreeMap::new(),
            pid: 0,
            version: String::new(),
        }),
        attributes: Arc::default(),
        state: AgentState::Unreachable,
        state_since: context.now,
        state_at: context.wall,
        // Nothing runs there yet that could be lost.
        is_written_off: true,
        is_awaited: false,
        drain: None,
        cordon: None,
        claim: None,
        used: Resources::default(),
        used_ports: OrdMap::new(),
        used_in_range: 0,
        last_port: 0,
        taken_ports: OrdMap::new(),
        unfit_until: ClusterTime(0),
        proxy: None,
        health: None,
        used_devices: OrdMap::new(),
        reservations: Vec::new(),
        capacity_version,
    });
    Ok(id)
}
