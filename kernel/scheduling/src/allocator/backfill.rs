//! Backfills agents that are claimed for another workload, with tasks that fit nowhere else.
//!
//! *Guarantees:* a task takes only capacity beyond the claim, unless it outranks the preemptor and
//! could preempt the same victims. The claim may then fall short and is planned again. Agents being
//! rebalanced are not backfilled; during a quota eviction, all free capacity may be used. *Limits:*
//! up to [`MAX_AGENTS`] agents are tried per demand.

use kelson_model::id::AgentId;
use kelson_model::resources::Resources;
use kelson_state::TaskRef;
use kelson_state::placement::{
    AgentCapacity, demanded_template, has_topology_constraints, is_preemptible_by,
    is_still_eligible,
};

use super::{Allocator, DemandAllocation};

/// Maximum number of agents with enough resources that are tried per demand and round.
const MAX_AGENTS: usize = 64;

impl Allocator<'_> {
    /// Places up to `wanted` tasks on agents claimed for others, and returns how many.
    pub(super) fn place_by_backfill(
        &mut self,
        allocation: &mut DemandAllocation<'_>,
        wanted: u32,
    ) -> u32 {
        let demand = allocation.demand;
        // The placement of one task constrains that of the next.
        let wanted = match has_topology_constraints(&allocation.template) && demand.agent.is_none()
        {
            true => wanted.min(u32::from(allocation.allocated.is_empty())),
            false => wanted,
        };
        let is_eligible = |capacity: &&AgentCapacity| {
            demand.agent.is_none_or(|only| only == capacity.agent.id)
                && capacity.has_resources(&allocation.template.resources, &allocation.namespace)
                && !allocation.has_declined(capacity)
        };
        let capacities = self
            .capacities
            .claimed()
            .filter(is_eligible)
            .take(MAX_AGENTS);
        let agents: Vec<AgentId> = capacities.map(|capacity| capacity.agent.id).collect();
        let mut placed = 0;
        for agent in agents {
            let capacity = self
                .capacities
                .get_including_claimed(agent)
                .filter(|_| placed < wanted);
            let count = capacity
                .and_then(|capacity| self.count_backfill(allocation, capacity, wanted - placed));
            if let Some(count) = count {
                self.allocate(allocation, agent, count);
                placed += count;
            }
        }
        placed
    }

    /// How many tasks, up to `max`, may backfill a claimed agent; `None` if none may.
    fn count_backfill(
        &self,
        allocation: &DemandAllocation<'_>,
        capacity: &AgentCapacity,
        max: u32,
    ) -> Option<u32> {
        let (state, demand) = (self.state, allocation.demand);
        let claim = capacity.agent.claim.as_ref()?;
        let offered = self
            .topology_offers
            .get(&(demand.workload, demand.template));
        let suits = |count: u32| {
            count > 0
                && is_still_eligible(
                    state,
                    demand,
                    &allocation.template,
                    &capacity.agent,
                    offered,
                )
        };
        let mut count = capacity.count_fitting(&allocation.template, max, &allocation.namespace);
        if claim.is_for_quota() {
            return suits(count).then_some(count);
        }
        let (_, row) = state.demand_of(claim)?;
        let leaving = || claim.leaving.iter().filter_map(|id| state.tasks.get(*id));
        let rank = state.priority_of(demand.workload, demand.template);
        let preempts = state.allowance(&allocation.namespace).preempts;
        let is_preemptible = |task: TaskRef<'_>| {
            let own = state.priority_of(task.workload(), task.template());
            is_preemptible_by(own, rank, preempts)
        };
        let comes_first = state.priority_of(row.workload, row.template) < rank
            && !demand.spares_others
            && leaving().all(is_preemptible);
        if !comes_first {
            let live = leaving().filter(|task| !task.state().is_terminal());
            let coming: Resources = live.map(TaskRef::resources).sum();
            let claimed = demanded_template(state, row)?
                .resources
                .times(claim.count.into());
            let spare = capacity
                .available_to(Some(&allocation.namespace))
                .plus(&coming)
                .minus(&claimed);
            count = u32::try_from(spare.fit_count(&allocation.template.resources, count.into()))
                .ok()?;
        }
        suits(count).then_some(count)
    }
}
