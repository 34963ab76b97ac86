//! The supervisor's side of restarts in place.

use kelson_agent_core::{Input, TaskOrder};
use kelson_model::id::TaskId;

use super::Supervisor;
use crate::certificates::CertificateFiles;
use crate::restart::{check_upstream, save_state, sync_state};

impl Supervisor {
    /// Applies a newer order for a task that the agent already has.
    pub(super) fn update(&mut self, mut order: TaskOrder) {
        let (task, policy) = (order.task, order.restart.clone());
        if let Some(entry) = self.tasks.get_mut(&task) {
            // A task keeps the checks that it started with, so a new one takes none out of service.
            order.readiness_port = entry.order.take().and_then(|it| it.readiness_port);
            entry.order = Some(order);
        }
        self.handle_input(task, Input::RestartPolicy(policy));
        self.refresh_isolation(task);
    }

    /// Reports whether a task runs as root although its namespace has since forbidden that.
    pub(super) fn refresh_isolation(&mut self, task: TaskId) {
        if let Some(order) = self.tasks.get(&task).and_then(|it| it.order.as_ref()) {
            let note = self.unenforced_limits(order);
            self.handle_input(task, Input::Isolation(note));
        }
    }

    pub(super) fn save_restarts(&mut self, task: TaskId) {
        let state = self
            .tasks
            .get(&task)
            .and_then(|it| it.machine.restart_state());
        let directory = self.launcher.layout.task(task);
        if let Err(error) = save_state(&directory, &self.boot_id, state) {
            tracing::warn!(%task, %error, "cannot save the task's restart state");
        }
        self.work.spawn_blocking(move || sync_state(&directory));
    }

    pub(super) fn probe_upstream(&mut self, task: TaskId) {
        let entry = self.tasks.get(&task);
        let Some((order, state)) =
            entry.and_then(|it| it.order.clone().zip(it.machine.restart_state()))
        else {
            return;
        };
        let (upstream, inputs) = (state.policy.upstream.clone(), self.inputs.clone());
        self.work.spawn(async move {
            match check_upstream(&order, &upstream).await {
                Ok(()) => drop(inputs.send((task, Input::UpstreamReachable)).await),
                Err(reason) => tracing::warn!(%task, reason, "the restart waits for its upstream"),
            }
        });
    }

    /// Brings the order and plan of a task up to date for its next run.
    pub(super) fn replan(&mut self, task: TaskId) -> Result<(), String> {
        let entry = self.tasks.get(&task);
        let mut order = entry
            .and_then(|it| it.order.clone())
            .ok_or("its order is missing")?;
        let state = entry.and_then(|it| it.machine.restart_state());
        order.forbids_root = state.map_or(order.forbids_root, |it| it.policy.forbids_root);
        // A volume that has disappeared must not be created again, empty.
        order.volumes.iter_mut().for_each(|it| it.is_new = false);
        let plan = self.plan(&order)?;
        let baseline = self.program_baseline(task, Some(&plan), None);
        if let Some(entry) = self.tasks.get_mut(&task) {
            (entry.order, entry.plan, entry.baseline) = (Some(order), Some(plan), baseline);
        }
        tracing::info!(%task, "restarting in place");
        Ok(())
    }

    /// Frees what only another run would need, unless one is pending.
    pub(super) fn release_terminated(&mut self, task: TaskId) {
        let machine = self.tasks.get(&task).map(|it| &it.machine);
        if let Some(machine) = machine.filter(|it| it.state().is_terminal()) {
            drop(self.launcher.secrets.take(task));
            let layout = self.launcher.layout.clone();
            self.work
                .spawn_blocking(move || CertificateFiles::remove(&layout, task));
            if machine.is_evicted() {
                self.purge_evicted(task);
            }
        }
    }
}
