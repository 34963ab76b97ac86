//! Keeps the rows that `tables.slot-plan` reads.
//!
//! A turn delivers only changed rows, so the host accumulates them as the guest does. Planning thus
//! needs no further read of the state, and recordings stay small. Only instances that import the
//! function have such a copy. It has one entry for each of the seat's workloads and tasks and for
//! each agent that is not ready, and lives as long as the instance.

use kelson_model::task::{CheckState, TaskState};
use kelson_scheduler_api::{Availability, SeatRows, TaskRow, WorkloadRow};
use kelson_sdk as sdk;

/// Applies the rows of a restore or a turn.
pub(crate) fn update(cluster: &mut sdk::Cluster, rows: &SeatRows) {
    for row in &rows.agents {
        if let Ok(id) = u32::try_from(row.id.0) {
            cluster.put_agent_state(id, agent_state(row.state));
        }
    }
    for row in &rows.workloads {
        // Planning looks a name up when it needs one.
        cluster.put_workload(workload(row), String::new);
    }
    for row in &rows.tasks {
        cluster.put_task(task(row), row.is_gone);
    }
    cluster.settle();
}

fn agent_state(state: Availability) -> sdk::AgentState {
    match state {
        Availability::Ready => sdk::AgentState::Ready,
        Availability::Draining => sdk::AgentState::Draining,
        Availability::Unreachable => sdk::AgentState::Unreachable,
        Availability::Gone => sdk::AgentState::Gone,
    }
}

/// Converts the columns that planning reads.
fn workload(row: &WorkloadRow) -> sdk::Workload {
    sdk::Workload {
        id: row.id.0,
        generation: row.generation,
        template_id: row.template_id,
        kind: row.kind,
        is_gone: row.is_gone,
        ..sdk::Workload::default()
    }
}

fn task(row: &TaskRow) -> sdk::Task {
    sdk::Task {
        id: row.id.0,
        workload: row.workload.0,
        generation: row.generation,
        template: row.template,
        template_id: row.template_id,
        slot: row.slot,
        // `tables.tasks` aborts the call for an ID that does not fit.
        agent: u32::try_from(row.agent.0).unwrap_or(u32::MAX),
        state: match row.state {
            TaskState::Staging => sdk::TaskState::Staging,
            TaskState::Starting => sdk::TaskState::Starting,
            TaskState::Running => sdk::TaskState::Running,
            TaskState::Stopping => sdk::TaskState::Stopping,
            TaskState::Finished => sdk::TaskState::Finished,
            TaskState::Failed => sdk::TaskState::Failed,
            TaskState::Killed => sdk::TaskState::Killed,
            TaskState::Lost => sdk::TaskState::Lost,
        },
        health: match row.health {
            CheckState::Unknown => sdk::Check::Unknown,
            CheckState::Healthy => sdk::Check::Healthy,
            CheckState::Unhealthy => sdk::Check::Unhealthy,
        },
        is_ready: row.is_ready,
        is_stop_asked: row.is_stop_requested,
        is_ended_by_hand: row.is_stopped_manually,
        is_out_of_memory: row.is_out_of_memory,
        is_agent_lost: row.is_agent_lost,
        is_port_taken: row.is_port_taken,
        is_machine_unfit: row.is_node_unfit,
        state_since: row.state_since.0,
        healthy_since: row.healthy_since.map(|time| time.0),
        deadline: row.deadline.map(|time| time.0),
        exit_code: row.exit_code,
        attempts: row.attempts,
    }
}

#[cfg(test)]
mod tests {
    use kelson_model::id::WorkloadId;
    use kelson_model::time::ClusterTime;

    use super::*;

    fn rows(id: u64, is_gone: bool) -> SeatRows {
        let workload = WorkloadRow {
            id: WorkloadId(id),
            generation: 1,
            good_generation: 0,
            quarantined_generation: 0,
            template_id: 1,
            good_template_id: 0,
            generation_since: ClusterTime(0),
            kind: 0,
            is_gone,
        };
        SeatRows {
            workloads: vec![workload],
            ..SeatRows::default()
        }
    }

    #[test]
    fn redelivered_and_deleted_workloads_do_not_accumulate() {
        let mut cluster = sdk::Cluster::default();
        for id in 1..100 {
            update(&mut cluster, &rows(id, false));
            update(&mut cluster, &rows(id, false));
            assert_eq!(cluster.workloads().count(), 1);
            update(&mut cluster, &rows(id, true));
        }
        assert_eq!(cluster.workloads().count(), 0);
        assert_eq!(*cluster.changes(), sdk::Changes::default());
    }
}
