//! Restarts in place by simulated agents.

use kelson_model::id::TaskId;
use kelson_model::restart::{RestartBackoff, RestartStage, Restarts};
use kelson_model::task::{Exit, TaskState, TaskStatus};
use kelson_model::time::ClusterTime;
use kelson_state::{RestartPolicies, TaskRef};

use crate::cluster::{Cluster, status};

impl Cluster {
    /// Makes a task's program exit with this status. Its agent restarts it in place if its kind
    /// and the kernel allow that. Otherwise it terminates.
    pub fn crash(&mut self, task: TaskId, code: i32) {
        let reason = format!("exited with status {code}");
        self.crash_with(
            task,
            Exit {
                code: Some(code),
                reason,
                ..Exit::default()
            },
        );
    }

    /// Like `crash`, for any exit.
    pub fn crash_with(&mut self, id: TaskId, exit: Exit) {
        let Some(task) = self.state.tasks.get(id) else {
            return;
        };
        let before = task.restarts().cloned().unwrap_or_default();
        let was_steady = task
            .healthy_since()
            .is_some_and(|it| self.now.since(it) >= RestartBackoff::RESET_AFTER);
        let restarts = RestartPolicies::default()
            .of(&self.state, task)
            .filter(|it| !it.is_success_final || exit.code != Some(0))
            .map(|_| Restarts {
                count: before.count + 1,
                streak: if was_steady { 0 } else { before.streak + 1 },
                stage: RestartStage::Proposed,
                reason: exit.reason.clone(),
            });
        let state = match exit.code {
            Some(0) => TaskState::Finished,
            _ => TaskState::Failed,
        };
        let ended = status(id, 0, Some((state, exit)));
        self.report(TaskStatus {
            restarts,
            ..ended.clone()
        });
        let answer = self.state.tasks.get(id).and_then(TaskRef::restarts);
        if answer.is_some_and(|it| it.stage == RestartStage::Declined) {
            self.report(ended);
        }
    }

    /// Ends a task that its agent had restarted while it was disconnected.
    pub fn stop_after_unreported_restart(&mut self, id: TaskId) {
        let known = self.state.tasks.get(id).and_then(TaskRef::restarts);
        let restarts = Some(Restarts {
            count: known.map_or(0, |it| it.count) + 1,
            streak: 0,
            stage: RestartStage::Accepted,
            reason: "exited with status 1".to_owned(),
        });
        let ended = status(id, 0, Some((TaskState::Killed, Exit::default())));
        self.report(TaskStatus { restarts, ..ended });
    }

    /// When the backoff of a task that is restarting in place ends.
    pub fn restart_due(&self, task: TaskRef<'_>) -> Option<ClusterTime> {
        let restarts = task
            .restarts()
            .filter(|_| task.state() == TaskState::Starting)?;
        let policy = RestartPolicies::default().of(&self.state, task)?;
        Some(
            task.state_since()
                .after(policy.backoff.delay(restarts.streak)),
        )
    }
}
