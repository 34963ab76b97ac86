//! Queries about claims: evictions in progress for preemption, rebalancing or quotas.

use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Demand;

use super::State;
use crate::record::{Agent, Claim};
use crate::tasks::TaskRef;

/// How long victims have before the kernel stops them, so that their schedulers can replace them.
pub const EVICTION_NOTICE: Millis = Millis(10_000);
/// How long freed capacity stays reserved for the preemptor.
pub(crate) const CLAIM_TTL: Millis = Millis(60_000);

/// How long tasks have to move for rebalancing. After that they stay.
pub(crate) const REBALANCE_TIMEOUT: Millis = Millis(600_000);

impl State {
    /// The deadline of a task that is being preempted, evicted for a quota or rebalanced.
    pub fn eviction_deadline(&self, task: TaskRef<'_>) -> Option<ClusterTime> {
        self.claim_on(task).map(|claim| claim.deadline)
    }

    /// The claim that evicts a task.
    pub(crate) fn claim_on(&self, task: TaskRef<'_>) -> Option<&Claim> {
        // A fast path: this runs for every task shown, and few agents have a claim.
        if !self.directory.with_deadlines().contains(&task.agent()) {
            return None;
        }
        let claim = self.agents.get(&task.agent())?.claim.as_ref()?;
        let is_leaving = !task.state().is_terminal() && claim.leaving.contains(&task.id());
        is_leaving.then_some(&**claim)
    }

    /// All current claims, with their agents.
    pub fn claims(&self) -> impl Iterator<Item = (&Agent, &Claim)> + '_ {
        let agents = self.agents_with_deadlines();
        agents.filter_map(|agent| Some((agent, &**agent.claim.as_ref()?)))
    }

    /// Whether any agent has a claim for a demand.
    pub fn has_claim(&self, demand: &Demand) -> bool {
        self.claims().any(|(_, claim)| claim.is_for(demand))
    }

    /// The demand that a claim is for, with its namespace, while it still requests tasks.
    pub fn demand_of(&self, claim: &Claim) -> Option<(&Namespace, &Demand)> {
        let object = self.object_of(claim.workload?)?;
        let seat = self.seats.get(&self.seat_of(&object.key)?)?;
        let mut rows = seat.demand.iter();
        let row = rows.find(|row| claim.is_for(row) && row.count > 0)?;
        (!object.is_removed).then_some((&object.key.namespace, row))
    }
}
