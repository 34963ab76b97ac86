//! Measures the disk usage of tasks, and remembers the latest results.

use std::collections::BTreeMap;
use std::io;
use std::process::Stdio;
use std::sync::Arc;

use kelson_model::id::TaskId;
use kelson_shim::disk_usage::{Request, TreeUsage};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::AsyncWriteExt as _;

use crate::supervisor::LiveTask;
use crate::volumes::Volumes;
use crate::{shim_binary, task_usage};

/// What one task occupies.
#[derive(Debug, Clone, Default)]
pub(super) struct DiskUsage {
    /// Its directory, logs, writable layers and deleted open files.
    pub(super) own: TreeUsage,
    /// In the order of its volumes.
    pub(super) volumes: Vec<TreeUsage>,
}

/// The latest complete measurement of each task.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskUsages(Arc<Mutex<BTreeMap<TaskId, DiskUsage>>>);

impl DiskUsages {
    pub(super) fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, DiskUsage>> {
        self.0.lock()
    }

    /// What a task occupies outside its volumes.
    pub(crate) fn bytes(&self, task: TaskId) -> Option<u64> {
        self.lock().get(&task).map(|it| it.own.bytes)
    }

    /// Measures a task. A tree with more than `limit` entries counts as at least its last result.
    pub(super) async fn measure(
        &self,
        task: &LiveTask,
        volumes: &Volumes,
        limit: u64,
    ) -> io::Result<DiskUsage> {
        let request = Request {
            task: task.directory.clone(),
            pids: task
                .pid
                .map(|pid| task_usage::processes(&task.groups, pid))
                .unwrap_or_default(),
            volumes: task
                .order
                .volumes
                .iter()
                .map(|it| volumes.data_path(it.label.id))
                .collect(),
            limit,
        };
        let mut trees = run_helper(&request).await?;
        if let Some(last) = self.lock().get(&task.task) {
            let pairs = trees
                .iter_mut()
                .zip([&last.own].into_iter().chain(&last.volumes));
            for (tree, last) in pairs.filter(|it| it.0.is_partial) {
                tree.bytes = tree.bytes.max(last.bytes);
                tree.inodes = tree.inodes.max(last.inodes);
            }
        }
        let mut trees = trees.into_iter();
        Ok(DiskUsage {
            own: trees.next().unwrap_or_default(),
            volumes: trees.collect(),
        })
    }
}

async fn run_helper(request: &Request) -> io::Result<Vec<TreeUsage>> {
    let mut command = tokio::process::Command::from(shim_binary::command("disk-usage"));
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(&serde_json::to_vec(request)?).await?;
    }
    let output = child.wait_with_output().await?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!(
            "{}: {}",
            output.status,
            error.trim()
        )));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
