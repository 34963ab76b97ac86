//! Applies concurrent agent commands as one log entry.

use super::agent_state::SetAgentState;
use super::record_agent_drift::RecordAgentDrift;
use super::register_agent::RegisterAgent;
use super::{agent_state, record_agent_drift, register_agent};
use crate::command::Command;
use crate::command::tasks::record_statuses;
use crate::command::tasks::record_statuses::RecordStatuses;
use crate::context::Context;
use crate::lifecycle::{TaskMilestone, emit_task_events};
use crate::reply::Reply;
use crate::state::State;

/// A batch of agent commands, applied independently and in order.
#[derive(Debug, Clone, PartialEq)]
pub struct AgentBatch {
    /// The commands.
    pub commands: Vec<AgentCommand>,
}

/// A command about one agent. None can be rejected, so a batch needs no rollback.
#[derive(Debug, Clone, PartialEq)]
pub enum AgentCommand {
    /// The agent attaches.
    Register(RegisterAgent),
    /// Its reachability changes.
    State(SetAgentState),
    /// It reports task statuses.
    Statuses(RecordStatuses),
    /// It reports drift on its node.
    Drift(RecordAgentDrift),
}

impl From<AgentCommand> for Command {
    fn from(command: AgentCommand) -> Self {
        match command {
            AgentCommand::Register(command) => Self::RegisterAgent(command),
            AgentCommand::State(command) => Self::SetAgentState(command),
            AgentCommand::Statuses(command) => Self::RecordStatuses(command),
            AgentCommand::Drift(command) => Self::RecordAgentDrift(command),
        }
    }
}

form!(AgentBatch { commands });

/// Applies each command as if it had its own entry, and returns one reply for each.
pub(crate) fn apply(state: &mut State, context: &Context, command: &AgentBatch) -> Reply {
    let mut running = Vec::new();
    let replies = command.commands.iter().map(|command| match command {
        AgentCommand::Register(command) => register_agent::apply(state, context, command),
        AgentCommand::State(command) => agent_state::apply(state, context, command),
        AgentCommand::Statuses(command) => {
            record_statuses::record(state, context, command, &mut running)
        }
        AgentCommand::Drift(command) => record_agent_drift::apply(state, context, command),
    });
    let replies = replies.collect();
    emit_task_events(state, context, TaskMilestone::Running, &running);
    Reply::Together(replies)
}
