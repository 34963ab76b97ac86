//! Claims: room that agents make for tasks of a higher priority, or for the sake of those that
//! leave, or of the limit of their namespace.

use kelson_model::agent::AgentState;
use kelson_model::id::{TaskId, WorkloadId};
use kelson_model::object::Namespace;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;

use super::State;
use crate::allocator::{demanded_template, gives_way, still_suits};
use crate::port::Demand;
use crate::record::Agent;
use crate::tasks::TaskRef;

/// How long tasks that give way have before the kernel ends them: for their schedulers to have
/// others in their place.
pub const NOTICE: Millis = Millis(10_000);
/// How long room is kept, once it has been made, for whoever asked for it.
pub(crate) const KEPT: Millis = Millis(60_000);

/// How long tasks have that might stay and are to go elsewhere; then they stay.
pub(crate) const MOVING: Millis = Millis(600_000);

/// Room that an agent makes. Until it is taken or given up, others go there only where they find
/// no other place (`allocator/passing.rs`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// Whose tasks it is for; absent: nobody's. Those that leave are beyond a limit then, where
    /// `deadline` comes before `until`, and else only stand better elsewhere.
    pub workload: Option<WorkloadId>,
    /// From which template.
    pub template: u32,
    /// For how many.
    pub count: u32,
    /// The tasks that give way.
    pub leaving: Vec<TaskId>,
    /// When the kernel ends those that are left, unless it is given up then.
    pub deadline: ClusterTime,
    /// When it is given up at the latest.
    pub until: ClusterTime,
}

impl Claim {
    /// Whether those that are left at its deadline are ended.
    pub(crate) fn ends_tasks(&self) -> bool {
        self.deadline < self.until
    }

    /// Whether those that leave do so for the limit of a namespace.
    pub(crate) fn is_for_limit(&self) -> bool {
        self.workload.is_none() && self.ends_tasks()
    }

    /// Whether it is for the tasks of a demand.
    pub(crate) fn is_for(&self, demand: &Demand) -> bool {
        let is_its = (self.workload, self.template) == (Some(demand.workload), demand.template);
        is_its && !demand.spares_others
    }
}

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
    pub(crate) fn claims(&self) -> impl Iterator<Item = (&Agent, &Claim)> + '_ {
        let agents = self.unsettled_agents();
        agents.filter_map(|agent| Some((agent, &**agent.claim.as_ref()?)))
    }

    /// Whether an agent makes room for the tasks of a demand.
    pub(crate) fn has_claim(&self, demand: &Demand) -> bool {
        self.claims().any(|(_, claim)| claim.is_for(demand))
    }

    /// The demand that an agent makes room for, as long as something of it is wanted, and where.
    pub(crate) fn demand_of(&self, claim: &Claim) -> Option<(&Namespace, &Demand)> {
        let object = self.object_of(claim.workload?)?;
        let seat = self.seats.get(&self.seat_of(&object.key)?)?;
        let mut rows = seat.demand.iter();
        let row = rows.find(|row| claim.is_for(row) && row.count > 0)?;
        (!object.is_removed).then_some((&object.key.namespace, row))
    }

    /// What those tasks will hold in a namespace, and in all below it, for which agents make room.
    pub(super) fn claimed_in(&self, path: &str) -> Resources {
        let claimed = self.claims().filter_map(|(_, claim)| {
            let (namespace, row) = self.demand_of(claim)?;
            let is_within = namespace.around().any(|around| around == path);
            let template = demanded_template(self, row).filter(|_| is_within)?;
            Some(template.resources.times(claim.count.into()))
        });
        claimed.fold(Resources::default(), |sum, more| sum.plus(&more))
    }

    /// When time, or whoever asked for it, changes something of the room that an agent makes.
    pub(super) fn claim_settles_at(&self, agent: &Agent) -> Option<ClusterTime> {
        let claim = agent.claim.as_ref()?;
        if self.is_pointless(agent, claim) {
            return Some(ClusterTime(0));
        }
        let mut leaving = claim
            .leaving
            .iter()
            .filter_map(|task| self.tasks.get(*task));
        let is_waiting = leaving.any(|task| !task.state().is_terminal() && task.stop().is_none());
        Some(if is_waiting {
            claim.deadline
        } else {
            claim.until
        })
    }

    /// Whether nobody would take the room any more: no task may go there, or none is wanted, or a
    /// limit or a constraint keeps it from starting, or others that must start with it have none,
    /// or it would not be enough; or somebody is left who need not give way any more, or all have
    /// gone that were to. For a limit: nobody is left who holds some of what is too much.
    pub(crate) fn is_pointless(&self, agent: &Agent, claim: &Claim) -> bool {
        if claim.is_for_limit() {
            let known = claim.leaving.iter().filter_map(|id| self.tasks.get(*id));
            let mut left = known.filter(|it| !it.state().is_terminal() && it.stop().is_none());
            return agent.state != AgentState::Ready
                || left.all(|task| self.overfull_around(task).is_none());
        }
        if claim.workload.is_none() {
            let known = claim.leaving.iter();
            let mut known = known.filter_map(|task| self.tasks.get(*task));
            return !agent.takes_tasks() || known.all(|task| task.state().is_terminal());
        }
        let may_start = self.demand_of(claim).is_some_and(|(namespace, row)| {
            let is_barred = demanded_template(self, row).is_some_and(|template| {
                let at_once = template.resources.times(row.least().into());
                self.limit_reached(namespace, &at_once).is_some()
                    || !still_suits(self, row, &template, agent, None)
            });
            let rank = self.priority_of(row.workload, row.template);
            let preempts = self.allowance(namespace).preempts;
            let known = claim.leaving.iter().filter_map(|id| self.tasks.get(*id));
            let left = known.filter(|task| !task.state().is_terminal() && task.stop().is_none());
            let mut ranks = left.map(|task| self.priority_of(task.workload(), task.template()));
            !is_barred
                && ranks.all(|own| gives_way(own, rank, preempts))
                && self.has_claims_for_all(row)
        });
        !agent.takes_tasks() || !may_start || !claim.finds_room(self, agent)
    }

    /// Whether agents make room for all tasks of a demand that start together; any other is helped
    /// by one.
    fn has_claims_for_all(&self, row: &Demand) -> bool {
        let least = row.least();
        let claims = self.claims();
        let claims = claims.filter(|(agent, claim)| agent.takes_tasks() && claim.is_for(row));
        least == 1 || claims.map(|(_, claim)| claim.count).sum::<u32>() >= least
    }
}
