//! The supervisor's side of pressure eviction.

use std::path::PathBuf;

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;

use super::Supervisor;
use crate::isolation::TaskCgroups;
use crate::restart::delete_scratch;

/// A task that has not terminated.
#[derive(Debug, Clone)]
pub(crate) struct LiveTask {
    pub(crate) task: TaskId,
    pub(crate) directory: PathBuf,
    pub(crate) order: TaskOrder,
    pub(crate) groups: TaskCgroups,
    /// Absent unless its main program runs.
    pub(crate) pid: Option<u32>,
}

impl Supervisor {
    pub(super) fn live_tasks(&self) -> Vec<LiveTask> {
        let live = self
            .tasks
            .iter()
            .filter(|(_, it)| !it.machine.state().is_terminal());
        live.filter_map(|(task, entry)| {
            Some(LiveTask {
                task: *task,
                directory: self.launcher.layout.task(*task),
                order: entry.order.clone()?,
                groups: entry.groups.clone(),
                pid: entry.machine.pid(),
            })
        })
        .collect()
    }

    /// Frees the disk space of an evicted task. Its logs and records stay for the kernel.
    pub(super) fn purge_evicted(&mut self, task: TaskId) {
        let layout = self.launcher.layout.clone();
        self.work.spawn_blocking(move || {
            crate::scratch::release(&layout, task);
            if let Err(error) = delete_scratch(&layout.task(task))
                && error.kind() != std::io::ErrorKind::NotFound
            {
                tracing::warn!(%task, %error, "cannot delete the files of an evicted task");
            }
        });
    }
}
