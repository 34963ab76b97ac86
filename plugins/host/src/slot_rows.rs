//! Keeps the rows that `tables.slot-plan` reads.
//!
//! A turn delivers only changed rows, so the host accumulates them as the guest does. Planning thus
//! needs no further read of the state, and recordings stay small. Only instances that import the
//! function have such a copy. It has one entry for each of the seat's workloads and tasks and for
//! each agent that is not ready, and lives as long as the instance.
//!
//! Rows are indexed when a plan needs them. A component may import the function and never call it,
//! and many instances end after one query or turn.

use kelson_model::task::{CheckState, TaskState};
use kelson_scheduler_api::{Availability, SeatRows, TaskRow, WorkloadRow};
use kelson_sdk as sdk;

/// The rows that an instance has received.
#[derive(Default)]
pub(crate) struct SlotRows {
    cluster: sdk::Cluster,
    /// The rows of finished calls that `cluster` lacks, oldest first.
    deferred: Vec<SeatRows>,
    /// How many more rows may be deferred. The first call sets it, which bounds their memory.
    allowance: usize,
    /// Whether `cluster` has the rows of the running call.
    is_current: bool,
}

impl SlotRows {
    /// All rows, including those of the running call.
    pub(crate) fn index(&mut self, current: &SeatRows) -> &sdk::Cluster {
        self.index_deferred();
        if !std::mem::replace(&mut self.is_current, true) {
            update(&mut self.cluster, current);
        }
        &self.cluster
    }

    /// Takes the rows of a call that has ended.
    pub(crate) fn finish_call(&mut self, rows: SeatRows) {
        let count = rows.workloads.len() + rows.tasks.len() + rows.agents.len();
        if std::mem::take(&mut self.is_current) || count == 0 {
            return;
        }
        let allowance = match self.deferred.is_empty() {
            true => Some(count),
            false => self.allowance.checked_sub(count),
        };
        self.deferred.push(rows);
        match allowance {
            Some(allowance) => self.allowance = allowance,
            None => self.index_deferred(),
        }
    }

    fn index_deferred(&mut self) {
        for rows in self.deferred.drain(..) {
            update(&mut self.cluster, &rows);
        }
    }
}

/// Applies the rows of a restore or a turn.
fn update(cluster: &mut sdk::Cluster, rows: &SeatRows) {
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
    fn a_plan_sees_the_rows_of_calls_that_did_not_plan_in_their_order() {
        let mut slot_rows = SlotRows::default();
        slot_rows.finish_call(rows(1, false));
        slot_rows.finish_call(rows(1, true));
        assert_eq!(slot_rows.deferred.len(), 2);
        let ids = |cluster: &sdk::Cluster| Vec::from_iter(cluster.workloads().map(|it| it.id));
        assert_eq!(ids(slot_rows.index(&rows(2, false))), [2]);
        slot_rows.finish_call(rows(2, false));
        assert!(slot_rows.deferred.is_empty());
        slot_rows.finish_call(rows(3, false));
        assert_eq!(ids(slot_rows.index(&rows(2, true))), [3]);
    }

    #[test]
    fn the_rows_of_an_instance_that_never_plans_do_not_accumulate() {
        let mut slot_rows = SlotRows::default();
        for _ in 0..100 {
            slot_rows.finish_call(rows(1, false));
            assert!(slot_rows.deferred.len() <= 2);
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
