//! RecordNodeHealth and SetNetworkFault: raise and clear the conditions of a node.

use kelson_model::id::AgentId;
use kelson_model::node_health::{ConditionKind, NodeCondition, ProbeReport};

use super::session::reject_stale_incarnation;
use crate::context::Context;
use crate::lifecycle::update_health;
use crate::record::NetworkFault;
use crate::reply::Reply;
use crate::state::State;

/// Replaces the conditions and the probe results that an agent reports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordNodeHealth {
    /// The reporting agent.
    pub agent: AgentId,
    /// Its current incarnation.
    pub incarnation: u64,
    /// Its conditions.
    pub conditions: Vec<NodeCondition>,
    /// The results of its probes.
    pub probes: Option<ProbeReport>,
}

impl RecordNodeHealth {
    /// Drops what is not stored: repeated kinds, the leader's kind and the end of long lists.
    #[must_use]
    pub fn normalized(mut self) -> Self {
        self.conditions.retain(|it| it.kind.is_agent_reported());
        self.conditions.sort_by_key(|it| it.kind);
        self.conditions.dedup_by_key(|it| it.kind);
        if let Some(probes) = &mut self.probes {
            probes.silent_hosts.truncate(ProbeReport::MAX_ITEMS);
            probes.failed_ports.truncate(ProbeReport::MAX_ITEMS);
        }
        self
    }
}

/// Attributes a failure of the data path to a node, or clears it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetNetworkFault {
    /// The node's agent.
    pub agent: AgentId,
    /// The failure.
    pub fault: Option<NetworkFault>,
}

form!(RecordNodeHealth {
    agent,
    incarnation,
    conditions,
    probes
});
form!(SetNetworkFault { agent, fault });

pub(crate) fn record(state: &mut State, context: &Context, command: &RecordNodeHealth) -> Reply {
    if let Some(over) = reject_stale_incarnation(state, command.agent, command.incarnation) {
        return over;
    }
    let RecordNodeHealth {
        agent,
        conditions,
        probes,
        ..
    } = command.clone().normalized();
    update_health(state, context, agent, |it| {
        (it.reported, it.probes) = (conditions, probes)
    });
    context.done(None)
}

pub(crate) fn set_fault(state: &mut State, context: &Context, command: &SetNetworkFault) -> Reply {
    let fault = command
        .fault
        .clone()
        .filter(|it| it.condition.kind == ConditionKind::NetworkUnreachable);
    update_health(state, context, command.agent, |it| it.network_fault = fault);
    context.done(None)
}
