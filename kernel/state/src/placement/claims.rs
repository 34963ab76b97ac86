//! Checks whether a preemption claim is still feasible, and counts claims against quotas.

use kelson_model::agent::AgentState;
use kelson_model::object::Namespace;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::Demand;

use super::demand::demanded_template;
use super::topology::is_still_eligible;
use super::victims::is_preemptible_by;
use crate::record::{Agent, Claim};
use crate::state::State;

impl State {
    /// The resources that claims will add to a namespace and its descendants.
    pub(crate) fn claimed_in(&self, path: &str) -> Resources {
        let claimed = self.claims().filter_map(|(_, claim)| {
            let (namespace, row) = self.demand_of(claim)?;
            let is_within = namespace.ancestors().any(|ancestor| ancestor == path);
            let template = demanded_template(self, row).filter(|_| is_within)?;
            Some(template.resources.times(claim.count.into()))
        });
        claimed.fold(Resources::default(), |sum, more| sum.plus(&more))
    }

    /// When an agent's claim must next be processed; immediately if it is obsolete.
    pub(crate) fn claim_deadline(&self, agent: &Agent) -> Option<ClusterTime> {
        let claim = agent.claim.as_ref()?;
        if self.is_claim_obsolete(agent, claim) {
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

    /// Whether a claim has lost its purpose.
    ///
    /// - Preemption: the agent accepts no tasks, the demand is gone or blocked by a quota or
    ///   constraint, its gang lacks claims, the capacity would not suffice, or a victim is no
    ///   longer preemptible.
    /// - Rebalancing: the agent accepts no tasks, or all victims have terminated.
    /// - Quota: the agent is not ready, or no remaining victim contributes to the excess.
    pub(crate) fn is_claim_obsolete(&self, agent: &Agent, claim: &Claim) -> bool {
        if claim.is_for_quota() {
            let known = claim.leaving.iter().filter_map(|id| self.tasks.get(*id));
            let mut left = known.filter(|it| !it.state().is_terminal() && it.stop().is_none());
            return agent.state != AgentState::Ready
                || left.all(|task| self.namespace_over_quota(task).is_none());
        }
        if claim.workload.is_none() {
            let known = claim.leaving.iter();
            let mut known = known.filter_map(|task| self.tasks.get(*task));
            return !agent.is_schedulable() || known.all(|task| task.state().is_terminal());
        }
        let may_start = self.demand_of(claim).is_some_and(|(namespace, row)| {
            let is_barred = demanded_template(self, row).is_some_and(|template| {
                let gang_total = template.resources.times(row.min_count().into());
                self.exceeded_quota(namespace, &gang_total).is_some()
                    || !is_still_eligible(self, row, &template, agent, None)
            });
            let rank = self.priority_of(row.workload, row.template);
            let preempts = self.allowance(namespace).preempts;
            let known = claim.leaving.iter().filter_map(|id| self.tasks.get(*id));
            let left = known.filter(|task| !task.state().is_terminal() && task.stop().is_none());
            let mut ranks = left.map(|task| self.priority_of(task.workload(), task.template()));
            !is_barred
                && ranks.all(|own| is_preemptible_by(own, rank, preempts))
                && self.has_claims_for_all(row)
        });
        !agent.is_schedulable() || !may_start || !claim.has_capacity(self, agent)
    }

    /// Whether claims cover the minimum size of a gang. Always true for other demand.
    fn has_claims_for_all(&self, row: &Demand) -> bool {
        let min = row.min_count();
        let claims = self.claims();
        let claims = claims.filter(|(agent, claim)| agent.is_schedulable() && claim.is_for(row));
        min == 1 || claims.map(|(_, claim)| claim.count).sum::<u32>() >= min
    }

    /// How many tasks of this size, up to `max`, fit in the quotas of a namespace and its
    /// ancestors, counting existing claims.
    pub(crate) fn count_within_quotas(
        &self,
        namespace: &Namespace,
        shape: &Resources,
        max: u32,
    ) -> u32 {
        let left = namespace.ancestors().fold(u64::from(max), |left, path| {
            let limit = self.declared(path).map(|spec| &spec.limit);
            let Some(limit) = limit.filter(|limit| !limit.is_empty()) else {
                return left;
            };
            let held = self.usage_of(path).plus(&self.claimed_in(path));
            limit.fit_count(&held, shape, left)
        });
        u32::try_from(left).unwrap_or(max)
    }

    /// The next deadline on an agent, if any.
    pub fn next_deadline(&self, agent: &Agent) -> Option<ClusterTime> {
        let claim = self.claim_deadline(agent).into_iter();
        claim.chain(self.task_deadline(agent)).min()
    }
}
