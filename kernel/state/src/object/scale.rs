//! The stored count of an autoscaled workload.

use std::sync::Arc;

use kelson_model::autoscale::{Autoscale, ScaleCondition, ScaleDecision};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::time::ClusterTime;

use super::{Generation, Object};

/// What the autoscaler has decided for a workload. It applies to all of its generations.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ScaleState {
    /// The policy in force.
    pub policy: Autoscale,
    /// The desired number of instances, within the policy's bounds.
    pub count: u32,
    /// When the count was set.
    pub since: ClusterTime,
    /// The last change of the count.
    pub last: Option<ScaleDecision>,
    /// After a scale-down: the tasks at that time, least busy first.
    pub stop_first: Vec<TaskId>,
    /// Present while the autoscaler cannot follow the load.
    pub condition: Option<ScaleCondition>,
    /// The agents that ran it last before it became idle, and so have its images.
    pub warm_agents: Vec<AgentId>,
}

impl Object {
    /// Whether the autoscaler has scaled it to zero.
    pub fn is_idle(&self) -> bool {
        self.scale.as_ref().is_some_and(|it| it.count == 0)
    }

    /// The generation that new tasks run: the newest, or the good one if that is quarantined.
    pub fn target_generation(&self) -> Option<&Arc<Generation>> {
        let is_quarantined = self.quarantined_generation() == self.generation;
        let good = self.generation_of(self.good_generation);
        good.filter(|_| is_quarantined).or(self.history.last())
    }
}
