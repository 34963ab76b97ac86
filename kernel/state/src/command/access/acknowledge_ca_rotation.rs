//! Records that a node trusts the cluster's current CAs and has a certificate from the issuing one.

use kelson_model::access::Subject;
use kelson_model::code::Code;
use kelson_model::id::{AgentId, Index, MemberId};
use kelson_model::request::Refusal;

use crate::context::Context;
use crate::reply::{Reply, refusal};
use crate::state::State;

/// A node has completed a CA rotation step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AcknowledgeCaRotation {
    /// `agt_7`, `mbr_2`.
    pub node: Subject,
    /// The index of that step's entry.
    pub since: Index,
}

form!(AcknowledgeCaRotation { node, since });

pub(crate) fn apply(
    state: &mut State,
    context: &Context,
    command: &AcknowledgeCaRotation,
) -> Result<Reply, Refusal> {
    let AcknowledgeCaRotation { node, since } = command;
    let name = node.as_str();
    let agent = name.parse::<AgentId>();
    let member = name.parse::<MemberId>();
    let is_known = agent.is_ok_and(|agent| state.agents.contains_key(&agent))
        || member.is_ok_and(|member| state.members.contains_key(&member));
    let last = state.authorities.as_ref().map(|known| known.since);
    if !is_known || last != Some(*since) {
        return Err(refusal(
            Code::CaRotationRefused,
            format!("{node} is unknown, or the CAs have changed again"),
            "the node retries automatically",
        ));
    }
    state.put_ca_acknowledgement(node.clone(), *since);
    Ok(context.done(None))
}
