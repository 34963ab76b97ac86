//! Claims: room that agents make for tasks of a higher priority, or for the sake of those that
//! leave, or of the limit of their namespace.

use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Demand;

use super::State;
use crate::record::{Agent, Claim};
use crate::tasks::TaskRef;

/// How long tasks that give way have before the kernel ends them: for their schedulers to have
/// others in their place.
pub const NOTICE: Millis = Millis(10_000);
/// How long room is kept, once it has been made, for whoever asked for it.
pub(crate) const KEPT: Millis = Millis(60_000);

/// How long tasks have that might stay and are to go elsewhere; then they stay.
pub(crate) const MOVING: Millis = Millis(600_000);

impl State {
    /// Until when a task is to go that gives way to others, is beyond a limit, or would stand
    /// better elsewhere; `None`: it need not go.
    pub fn leaves_by(&self, task: TaskRef<'_>) -> Option<ClusterTime> {
        self.claim_on(task).map(|claim| claim.deadline)
    }

    /// The claim by which a task is to go.
    pub(crate) fn claim_on(&self, task: TaskRef<'_>) -> Option<&Claim> {
        // Asked of every task that is shown, and few agents make room for anybody.
        if !self.directory.unsettled().contains(&task.agent()) {
            return None;
        }
        let claim = self.agents.get(&task.agent())?.claim.as_ref()?;
        let is_leaving = !task.state().is_terminal() && claim.leaving.contains(&task.id());
        is_leaving.then_some(&**claim)
    }

    /// The room that agents make now, and on which.
    pub fn claims(&self) -> impl Iterator<Item = (&Agent, &Claim)> + '_ {
        let agents = self.unsettled_agents();
        agents.filter_map(|agent| Some((agent, &**agent.claim.as_ref()?)))
    }

    /// Whether an agent makes room for the tasks of a demand.
    pub fn has_claim(&self, demand: &Demand) -> bool {
        self.claims().any(|(_, claim)| claim.is_for(demand))
    }

    /// The demand that an agent makes room for, as long as something of it is wanted, and where.
    pub fn demand_of(&self, claim: &Claim) -> Option<(&Namespace, &Demand)> {
        let object = self.object_of(claim.workload?)?;
        let seat = self.seats.get(&self.seat_of(&object.key)?)?;
        let mut rows = seat.demand.iter();
        let row = rows.find(|row| claim.is_for(row) && row.count > 0)?;
        (!object.is_removed).then_some((&object.key.namespace, row))
    }
}
