//! Resends the assignments of tasks whose orders have changed although their own rows have not.
//!
//! An assignment is derived from the task, its object, its namespace and any holds. A session sends
//! it again only when the task's assignment generation has increased.

use kelson_model::id::WorkloadId;

use super::State;
use super::restart_policies::tasks_with_changed_policies;
use crate::tasks::{Draft, TaskRef};

impl State {
    /// Increments the assignment generation of these tasks.
    pub(super) fn reassign(&mut self, tasks: Vec<Draft>) {
        for mut task in tasks {
            task.bump_assignment();
            self.put_task(task);
        }
    }

    /// Reassigns the live tasks of a workload that are not stopping.
    pub(crate) fn reassign_workload(&mut self, workload: WorkloadId) {
        let running = self
            .live_tasks_of(workload)
            .filter(|it| it.stop().is_none());
        let running = running.map(TaskRef::draft).collect();
        self.reassign(running);
    }

    /// Reassigns the tasks whose start hold has ended or whose policies have changed since
    /// `before`. A task with both is reassigned twice, which replaying a log depends on.
    pub(crate) fn settle_assignments(&mut self, before: &Self) {
        self.reassign(self.tasks_released_from_holds(before));
        self.reassign(tasks_with_changed_policies(self, before));
    }
}
