//! Handles the members' heartbeat reports on the leader.

use kelson_model::id::{AgentId, Index};
use kelson_proto::v1;
use tokio::time::Instant;

use crate::handle::kernel::Kernel;
use crate::sessions::SessionId;
use crate::sessions::rebalance::plan_move;
use kelson_kernel_raft::ReadError;
use kelson_kernel_runtime::faults::{Bug, has_bug};

impl Kernel {
    /// Applies a member's report and replies once a quorum confirms this leadership. The reply
    /// allows the member to renew leases.
    ///
    /// # Errors
    /// This member is not the leader of the report's term, or has no quorum.
    pub(crate) async fn receive_heartbeats(
        &self,
        report: v1::HeardAgents,
    ) -> Result<v1::HeardReply, ReadError> {
        let not_leading = || ReadError::NotLeader { leader: None };
        let is_next = match self.liveness().as_mut() {
            Some(table) if table.term == report.term => table.apply_report(&report, Instant::now()),
            Some(_) | None => return Err(not_leading()),
        };
        if !is_next {
            return Ok(v1::HeardReply {
                again: true,
                ..v1::HeardReply::default()
            });
        }
        if !has_bug(Bug::RenewedWhileCutOff) {
            // Only new sessions read the state, so other reports need not wait for entries to be
            // applied.
            match report.came.is_empty() {
                true => self.member().confirm_leadership().await?,
                false => self.member().leader_barrier().await?,
            }
        }
        let (state, members) = (self.state(), self.member().members());
        let mut table = self.liveness();
        let Some(table) = table.as_mut().filter(|table| table.term == report.term) else {
            return Err(not_leading());
        };
        let mut over = Vec::new();
        for attached in report.came {
            let agent = AgentId(attached.agent);
            let session = SessionId {
                since: Index(attached.since),
                number: attached.session,
            };
            let current_session = state.agents.get(&agent).map(|agent| agent.session);
            if !table.confirm(agent, session, current_session) {
                over.push(agent.0);
            }
        }
        let lease = self.config().lease;
        let steady = table.rebalancer.stable(&members, lease, Instant::now());
        let count = |member| table.count_of(member);
        Ok(v1::HeardReply {
            again: false,
            over,
            spread: plan_move(report.member, report.number, &steady, table.count(), count),
        })
    }
}
