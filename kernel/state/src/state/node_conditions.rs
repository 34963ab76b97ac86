//! The effect of node conditions on placement.

use kelson_model::id::WorkloadId;
use kelson_scheduler_api::Demand;

use super::State;
use crate::record::Agent;

impl State {
    /// The ready agents that have a condition.
    pub fn agents_with_conditions(&self) -> impl Iterator<Item = &Agent> + '_ {
        let ids = self.directory.with_conditions().iter();
        ids.filter_map(|id| self.agents.get(id)).map(AsRef::as_ref)
    }

    /// Whether an agent's conditions allow offers for a demand.
    pub fn conditions_allow(&self, agent: &Agent, demand: &Demand) -> bool {
        agent.pressure().is_none()
            || self.has_shared_volume_on(demand.workload, agent)
            || demand.agent == Some(agent.id) && self.is_bound_to(demand.workload, agent)
    }

    /// Whether a workload needs this very agent: it has a volume there, or runs on every agent.
    pub(crate) fn is_bound_to(&self, workload: WorkloadId, agent: &Agent) -> bool {
        self.workloads.get(&workload).is_some_and(|key| {
            let framework = self.framework_for(&key.kind, &key.namespace);
            let kind = framework.and_then(|it| it.kind(&key.kind));
            kind.is_some_and(|(_, it)| it.is_per_agent())
                || self
                    .volumes_on(agent.id)
                    .any(|it| it.object == *key && it.role.is_current())
                || self.has_shared_volume_on(workload, agent)
        })
    }

    fn has_shared_volume_on(&self, workload: WorkloadId, agent: &Agent) -> bool {
        self.object_of(workload).is_some_and(|object| {
            let mut volumes = object
                .shared_volumes()
                .filter_map(|it| self.shared_volume(&object.key.namespace, it));
            volumes.any(|it| it.agent == agent.id)
        })
    }
}
