//! Rows to put on a stage.

use super::Stated;
use crate::cluster::Cluster;
use crate::rows::{Agent, AgentState, Check, Offer, Task, TaskState};

/// A task that has worked since time 0: in slot 0 of workload 1, of generation 1, on agent 1.
pub fn working_task(id: u64) -> Task {
    Task {
        id,
        workload: 1,
        generation: 1,
        template: 0,
        template_id: 0,
        slot: 0,
        agent: 1,
        state: TaskState::Running,
        health: Check::Healthy,
        is_ready: true,
        is_stop_asked: false,
        is_ended_by_hand: false,
        is_out_of_memory: false,
        is_agent_lost: false,
        is_port_taken: false,
        is_machine_unfit: false,
        state_since: 0,
        healthy_since: Some(0),
        deadline: None,
        exit_code: None,
        attempts: 1,
    }
}

/// A cluster that has only these agents.
pub fn cluster_with(agents: impl IntoIterator<Item = (u32, AgentState)>) -> Cluster {
    let mut cluster = Cluster::default();
    for (id, state) in agents {
        cluster.put_agent(Agent {
            id,
            state,
            since: 0,
            deadline: None,
            free_cpus: 0,
            free_memory: 0,
            free_disk: 0,
            others: Default::default(),
        });
    }
    cluster
}

impl Stated {
    /// An offer with capacity for all of its tasks.
    pub fn offer(&self, id: u32, agent: u32) -> Offer {
        Offer {
            id,
            key: self.key,
            workload: self.workload,
            generation: self.generation,
            template: self.template,
            agent,
            count: self.count,
        }
    }
}
