//! Explains the evictions of an object's tasks, and the preemptions made for it.

use std::collections::BTreeSet;

use kelson_model::id::WorkloadId;
use kelson_model::object::ObjectKey;
use kelson_model::text::pluralize;
use kelson_model::time::ClusterTime;
use kelson_model::view::Explanation;
use kelson_scheduler_api::Demand;
use kelson_state::report::{line, short_list, short_object_list};
use kelson_state::{State, TaskRef};

/// One line per agent on which a workload's tasks are preempted, evicted for a quota or rebalanced,
/// with the deadline.
pub(super) fn explain_evictions(
    state: &State,
    workload: WorkloadId,
    now: ClusterTime,
) -> Vec<Explanation> {
    let claims = state.claims().filter_map(|(agent, claim)| {
        let known = claim
            .leaving
            .iter()
            .filter_map(|task| state.tasks.get(*task));
        let is_leaving = |task: &TaskRef<'_>| !task.state().is_terminal() && task.stop().is_none();
        let own = known.filter(|task| task.workload() == workload);
        let own: Vec<TaskRef<'_>> = own.filter(is_leaving).collect();
        let names: Vec<String> = own.iter().map(|task| task.name()).collect();
        let (names, agent) = (short_list(&names)?, agent.id);
        let left = claim.deadline.since(now).rounded();
        if claim.is_for_quota() {
            let namespace = own
                .iter()
                .find_map(|task| state.namespace_over_quota(*task))?;
            let message = format!(
                "{names} on {agent} to be evicted for the quota of namespace {namespace}; tasks \
                 still over it in {left} are stopped"
            );
            return Some(line("BeyondLimit", message));
        }
        let Some(workload) = claim.workload else {
            let message = format!(
                "{names} on {agent} to move for rebalancing; tasks that have not moved in {left} \
                 stay"
            );
            return Some(line("Moves", message));
        };
        let key = state.display_name(state.workloads.get(&workload)?);
        let priority = state.priority_of(workload, claim.template);
        let message = format!(
            "{names} on {agent} to be preempted by {key}, which has priority {priority}; \
             remaining tasks are stopped in {left}"
        );
        Some(line("GivesWay", message))
    });
    claims.collect()
}

/// Names the agents claimed for a demand, if any.
pub(super) fn explain_claims(state: &State, demand: &Demand) -> Option<Explanation> {
    let claims = || state.claims().filter(|(_, claim)| claim.is_for(demand));
    let count = claims().fold(0_u32, |sum, (_, claim)| sum.saturating_add(claim.count));
    let agents: Vec<String> = claims().map(|(agent, _)| agent.id.to_string()).collect();
    let leaving = claims().flat_map(|(_, claim)| &claim.leaving);
    let known = leaving.filter_map(|task| state.tasks.get(*task));
    let objects: BTreeSet<&ObjectKey> = known.map(TaskRef::object).collect();
    let message = format!(
        "{} to start on {} once tasks of {} are preempted",
        pluralize(demand.count.min(count), "task"),
        short_list(&agents)?,
        short_object_list(state, &objects)?
    );
    Some(line("MakesRoom", message))
}
