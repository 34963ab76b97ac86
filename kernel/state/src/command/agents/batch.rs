//! Together: what agents say at the same time, in one entry.

use super::agent_state::SetAgentState;
use super::record_agent_drift::RecordAgentDrift;
use super::register_agent::RegisterAgent;
use super::{agent_state, record_agent_drift, register_agent};
use crate::command::catalogue::Command;
use crate::command::tasks::record_statuses;
use crate::command::tasks::record_statuses::RecordStatuses;
use crate::context::Context;
use crate::lifecycle::{Step, tell_of};
use crate::reply::Reply;
use crate::state::State;

/// Commands of agents that came together. Each counts for itself, in their order.
#[derive(Debug, Clone, PartialEq)]
pub struct Together {
    /// The commands.
    pub commands: Vec<OfAgent>,
}

/// A command about one agent. None can be refused, so that no state of before has to be kept.
#[derive(Debug, Clone, PartialEq)]
pub enum OfAgent {
    /// It attaches.
    Register(RegisterAgent),
    /// It can or cannot be reached.
    State(SetAgentState),
    /// What it says of its tasks.
    Statuses(RecordStatuses),
    /// What it sees differ on its machine.
    Drift(RecordAgentDrift),
}

impl From<OfAgent> for Command {
    fn from(command: OfAgent) -> Self {
        match command {
            OfAgent::Register(command) => Self::RegisterAgent(command),
            OfAgent::State(command) => Self::SetAgentState(command),
            OfAgent::Statuses(command) => Self::RecordStatuses(command),
            OfAgent::Drift(command) => Self::RecordAgentDrift(command),
        }
    }
}

/// Carries out each command as an entry of its own would; replies with one reply for each.
pub(crate) fn apply(state: &mut State, context: &Context, command: &Together) -> Reply {
    let mut running = Vec::new();
    let replies = command.commands.iter().map(|command| match command {
        OfAgent::Register(command) => register_agent::apply(state, context, command),
        OfAgent::State(command) => agent_state::apply(state, context, command),
        OfAgent::Statuses(command) => {
            record_statuses::record(state, context, command, &mut running)
        }
        OfAgent::Drift(command) => record_agent_drift::apply(state, context, command),
    });
    let replies = replies.collect();
    tell_of(state, context, Step::Running, &running);
    Reply::Together(replies)
}
