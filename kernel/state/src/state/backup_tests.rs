//! The task that a restore test copies, and what the testing agent may fetch for it.

use kelson_model::id::{AgentId, TaskId};
use kelson_model::task::TaskState;

use super::State;
use crate::record::Volume;
use crate::tasks::TaskRef;

impl State {
    /// The running tasks that serve a volume's data. Those that run to completion are left out.
    pub fn servers_of<'a>(&'a self, volume: &'a Volume) -> Vec<TaskRef<'a>> {
        let is_server = |task: &TaskRef<'_>| {
            let Some(object) = self.object_of(task.workload()) else {
                return false;
            };
            let templates = self.slot_templates(object, task.slot());
            task.state() == TaskState::Running
                && task.stop().is_none()
                && !matches!(object.key.kind.as_str(), "Job" | "CronJob")
                && templates
                    .iter()
                    .any(|it| it.index == task.template() && it.is_long_running)
        };
        self.users_of(volume).filter(is_server).collect()
    }

    /// The tasks of which an agent runs a copy for a restore test.
    pub(crate) fn tasks_copied_by(&self, agent: AgentId) -> impl Iterator<Item = TaskId> + '_ {
        let tests = self.backup_statuses().filter_map(|it| it.test.running);
        tests.filter_map(move |it| it.task.filter(|_| it.agent == Some(agent)))
    }

    /// Whether an agent runs a task, or a copy of it.
    pub fn runs_task_or_copy(&self, agent: AgentId, task: TaskRef<'_>) -> bool {
        agent == task.agent() || self.tasks_copied_by(agent).any(|it| it == task.id())
    }
}
