//! RecordProxy: an agent reports the state of its network proxy.

use std::sync::Arc;

use kelson_model::agent::ProxyReport;
use kelson_model::id::AgentId;

use super::session::{reject_stale_incarnation, unknown_agent};
use crate::context::Context;
use crate::record::Agent;
use crate::reply::Reply;
use crate::state::State;

/// Replaces the proxy report of an agent, and records an event for each new problem or repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordProxy {
    /// The reporting agent.
    pub agent: AgentId,
    /// Its current incarnation.
    pub incarnation: u64,
    /// The report.
    pub report: ProxyReport,
}

form!(RecordProxy {
    agent,
    incarnation,
    report
});

pub(crate) fn apply(state: &mut State, context: &Context, command: &RecordProxy) -> Reply {
    let RecordProxy { agent, report, .. } = command;
    if let Some(over) = reject_stale_incarnation(state, *agent, command.incarnation) {
        return over;
    }
    let Some(known) = state.agents.get(agent).cloned() else {
        return unknown_agent(*agent);
    };
    let before = known.proxy.clone().unwrap_or_default();
    let mut announce = |reason: &'static str, what: &str| {
        let message = format!("{agent} ({}): {what}", known.description.name);
        state.push_event(context.event(reason, None, message));
    };
    for problem in &report.problems {
        if !before.problems.contains(problem) {
            announce("NetworkProblem", problem);
        }
    }
    if report.problems.is_empty() && !before.problems.is_empty() {
        announce("NetworkRecovered", "the proxy reports no more problems");
    }
    if report.repairs > before.repairs {
        announce(
            "FirewallRepaired",
            "restored firewall rules that were changed out of band",
        );
    }
    state.put_agent(Agent {
        proxy: Some(Arc::new(report.clone())),
        ..(*known).clone()
    });
    context.done(None)
}
