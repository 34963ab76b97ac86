//! Rejects commands from stale agents. Only an agent's newest process and newest session count.

use kelson_model::code::Code;
use kelson_model::id::AgentId;
use kelson_model::session::SessionEnd;

use crate::reply::{Reply, refusal};
use crate::state::State;

/// The reply that ends a session.
pub(crate) fn session_over(end: SessionEnd, message: String) -> Reply {
    let hint = match end {
        SessionEnd::UnknownAgent | SessionEnd::OtherCluster => {
            "give the agent an empty data directory to register it again; to stop its remaining tasks, start it on the old one with --stop-tasks"
        }
        SessionEnd::OtherDirectory => "give the agent an empty data directory to register it again",
        SessionEnd::Superseded => {
            "only the newest process of an agent can attach; stop the older one"
        }
        SessionEnd::Replaced
        | SessionEnd::Silent
        | SessionEnd::Misspoken
        | SessionEnd::Unavailable => "attach again",
    };
    Reply::SessionOver {
        end,
        refusal: refusal(Code::AgentRefused, message, hint),
    }
}

/// The reply to an agent that this cluster does not know.
pub(crate) fn unknown_agent(agent: AgentId) -> Reply {
    let message = format!("{agent} is not an agent of this cluster");
    session_over(SessionEnd::UnknownAgent, message)
}

/// The reply to a stale or unknown agent process; `None` if it is the current one.
pub(crate) fn reject_stale_incarnation(
    state: &State,
    agent: AgentId,
    incarnation: u64,
) -> Option<Reply> {
    let Some(known) = state.agents.get(&agent) else {
        return Some(unknown_agent(agent));
    };
    (known.incarnation != incarnation).then(|| {
        let message = format!(
            "incarnation {incarnation} of {agent} is stale; {} has attached",
            known.incarnation
        );
        session_over(SessionEnd::Superseded, message)
    })
}
