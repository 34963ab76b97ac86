//! What the leader makes of what members tell it.

use kelson_model::id::{AgentId, Index};
use kelson_proto::v1;
use tokio::time::Instant;

use crate::attendance::spread::plan_move;
use crate::kernel::Kernel;
use crate::sessions::SessionId;
use kelson_kernel_raft::ReadError;
use kelson_kernel_runtime::faults::{Bug, has};

impl Kernel {
    /// Takes what a member tells of its agents, and answers once a majority has confirmed that this
    /// member leads: whoever renews leases then may.
    ///
    /// # Errors
    /// This member does not lead in the term that is meant, or nobody confirms it.
    pub(crate) async fn hear(&self, heard: v1::HeardAgents) -> Result<v1::HeardReply, ReadError> {
        let not_leading = || ReadError::NotLeader { leader: None };
        let is_next = match self.roll().as_mut() {
            Some(roll) if roll.term == heard.term => roll.take(&heard, Instant::now()),
            Some(_) | None => return Err(not_leading()),
        };
        if !is_next {
            return Ok(v1::HeardReply {
                again: true,
                ..v1::HeardReply::default()
            });
        }
        if !has(Bug::RenewedWhileCutOff) {
            // The state is read for new sessions alone: others need not wait until it is applied.
            match heard.came.is_empty() {
                true => self.member().confirm_lead().await?,
                false => self.member().leader_barrier().await?,
            }
        }
        let (state, members) = (self.state(), self.member().members());
        let mut roll = self.roll();
        let Some(roll) = roll.as_mut().filter(|roll| roll.term == heard.term) else {
            return Err(not_leading());
        };
        let mut over = Vec::new();
        for came in heard.came {
            let agent = AgentId(came.agent);
            let session = SessionId {
                since: Index(came.since),
                number: came.session,
            };
            let counts = state.agents.get(&agent).map(|agent| agent.session);
            if !roll.confirm(agent, session, counts) {
                over.push(agent.0);
            }
        }
        let lease = self.config().lease;
        let steady = roll.spread.steady(&members, lease, Instant::now());
        let count = |member| roll.count_of(member);
        Ok(v1::HeardReply {
            again: false,
            over,
            spread: plan_move(heard.member, heard.number, &steady, roll.count(), count),
        })
    }
}
