//! Checks whether a preemption claim is still feasible, and counts claims against quotas.

use kelson_model::agent::AgentState;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Demand;

use super::demand::demanded_template;
use super::domains::still_suits;
use super::victims::gives_way;
use crate::record::{Agent, Claim};
use crate::state::State;

impl State {
    /// What those tasks will hold in a namespace, and in all below it, for which agents make room.
    pub(crate) fn claimed_in(&self, path: &str) -> Resources {
        let claimed = self.claims().filter_map(|(_, claim)| {
            let (namespace, row) = self.demand_of(claim)?;
            let is_within = namespace.around().any(|around| around == path);
            let template = demanded_template(self, row).filter(|_| is_within)?;
            Some(template.resources.times(claim.count.into()))
        });
        claimed.fold(Resources::default(), |sum, more| sum.plus(&more))
    }

    /// When time, or whoever asked for it, changes something of the room that an agent makes.
    pub(crate) fn claim_settles_at(&self, agent: &Agent) -> Option<ClusterTime> {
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

    /// How many tasks of a shape, `most` at the most, the limit of a namespace and those around it
    /// leave room for, beside the tasks for which agents make room already.
    pub(crate) fn count_below_limits(
        &self,
        namespace: &Namespace,
        shape: &Resources,
        most: u32,
    ) -> u32 {
        let left = namespace.around().fold(u64::from(most), |left, path| {
            let limit = self.declared(path).map(|spec| &spec.limit);
            let Some(limit) = limit.filter(|limit| !limit.is_empty()) else {
                return left;
            };
            let held = self.held_in(path).plus(&self.claimed_in(path));
            limit.count_of(&held, shape, left)
        });
        u32::try_from(left).unwrap_or(most)
    }

    /// When time alone changes something on an agent; `None`: never.
    pub fn settles_at(&self, agent: &Agent) -> Option<ClusterTime> {
        let claim = self.claim_settles_at(agent).into_iter();
        claim.chain(self.tasks_settle_at(agent)).min()
    }
}
