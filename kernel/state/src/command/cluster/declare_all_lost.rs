//! DeclareAllLost: ends a restore after which no old node returns, and forgets their volumes.

use kelson_model::agent::AgentState;
use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::request::{DeleteVolume, Refusal};

use crate::command::agents::declare_gone::{mark_gone, require_agent};
use crate::command::storage::delete_volume;
use crate::context::Context;
use crate::lifecycle::live_on;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// Declares the agents of a restored cluster gone, together with their disks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeclareAllLost {
    /// The agents of the snapshot.
    pub agents: Vec<AgentId>,
}

form!(DeclareAllLost { agents });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &DeclareAllLost,
) -> Result<Reply, Refusal> {
    for &id in &command.agents {
        match require_agent(state, id)?.state {
            AgentState::Ready => {
                return Err(refusal(
                    Code::AgentReachable,
                    format!("{id} is reachable, so it is not lost"),
                    "see `kelson agents`",
                ));
            }
            AgentState::Unreachable => {
                for task in live_on(state, id) {
                    state.account_for(task);
                }
                mark_gone(state, context, id);
            }
            AgentState::Gone => {}
        }
    }
    let is_lost = |agent| {
        state
            .agents
            .get(&agent)
            .is_none_or(|it| it.state == AgentState::Gone)
    };
    let lost = Vec::from_iter(
        state
            .volumes
            .values()
            .filter(|it| is_lost(it.agent))
            .map(|it| it.id),
    );
    for volume in lost {
        // Deleting a volume can delete its unfinished copy.
        if state.volumes.contains_key(&volume) {
            delete_volume::apply(
                state,
                context,
                &DeleteVolume {
                    volume,
                    owned: true,
                },
            )?;
        }
    }
    state.finish_restore();
    Ok(context.done(None))
}
