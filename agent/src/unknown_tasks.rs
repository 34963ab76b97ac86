//! Tracks tasks from the agent's previous cluster that its current one does not know.
//!
//! *Flow:* a takeover records the agent's tasks. Those that the new cluster lists belong to it from
//! then on; the others keep running and are reported to the kernel. *Guarantees:* a task that
//! existed at the takeover is never stopped for being unknown to the kernel, even after a restart.
//! It runs until it exits or is stopped explicitly.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use kelson_model::id::TaskId;
use serde::{Deserialize, Serialize};

use crate::record::{RECORD_VERSION, RecordError, read_record, write_record};

const FILE: &str = "strangers.json";

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct UnknownTasksRecord {
    version: u32,
    tasks: BTreeSet<TaskId>,
}

/// The tasks that may not belong to this cluster.
#[derive(Debug)]
pub(crate) struct UnknownTasks {
    root: PathBuf,
    tasks: BTreeSet<TaskId>,
    /// Whether they must be reported to the kernel.
    needs_report: bool,
    /// Whether the kernel has listed its tasks in this session.
    is_listed: bool,
}

/// Records that these tasks belong to the previous cluster.
pub(crate) fn write_unknown_tasks(root: &Path, tasks: BTreeSet<TaskId>) -> Result<(), RecordError> {
    let version = RECORD_VERSION;
    write_record(root, FILE, &UnknownTasksRecord { version, tasks })
}

impl UnknownTasks {
    pub(crate) fn load(root: &Path) -> Self {
        let written = read_record::<UnknownTasksRecord>(root, FILE).unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the list of tasks that belong to another cluster");
            None
        });
        Self {
            root: root.to_owned(),
            tasks: written.map(|written| written.tasks).unwrap_or_default(),
            needs_report: false,
            is_listed: false,
        }
    }

    pub(crate) fn contains(&self, task: TaskId) -> bool {
        self.tasks.contains(&task)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = TaskId> {
        self.tasks.iter().copied()
    }

    /// A session begins, and the last report may have been lost.
    pub(crate) fn await_list(&mut self) {
        self.is_listed = false;
    }

    /// Whether this session has nothing left to report.
    pub(crate) fn are_reported(&self) -> bool {
        !self.needs_report && (self.is_listed || self.tasks.is_empty())
    }

    /// Removes the tasks in the kernel's full list, which belong to this cluster.
    pub(crate) fn apply_list(&mut self, listed: &BTreeSet<TaskId>) {
        self.is_listed = true;
        // Also when none is left, since the kernel holds tasks until it learns that.
        self.needs_report = !self.tasks.is_empty() || self.root.join(FILE).exists();
        self.retain(|task| !listed.contains(task));
    }

    /// Removes a task that was deleted.
    pub(crate) fn remove(&mut self, task: TaskId) {
        self.retain(|kept| *kept != task);
    }

    fn retain(&mut self, stays: impl Fn(&TaskId) -> bool) {
        let before = self.tasks.len();
        self.tasks.retain(stays);
        if self.tasks.len() == before {
            return;
        }
        self.needs_report = true;
        if let Err(error) = write_unknown_tasks(&self.root, self.tasks.clone()) {
            tracing::warn!(%error, "cannot save the list of tasks that belong to another cluster");
        }
    }

    /// Returns all of them if a report is due.
    pub(crate) fn take_report(&mut self) -> Option<BTreeSet<TaskId>> {
        std::mem::take(&mut self.needs_report).then(|| self.tasks.clone())
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn listed_tasks_are_claimed_and_the_rest_stay_unknown_across_restarts() {
        let folder = tempfile::tempdir().unwrap();
        let tasks = |ids: &[u64]| ids.iter().copied().map(TaskId).collect::<BTreeSet<_>>();
        assert!(!UnknownTasks::load(folder.path()).contains(TaskId(1)));
        write_unknown_tasks(folder.path(), tasks(&[1, 2, 3])).unwrap();
        let mut unknown_tasks = UnknownTasks::load(folder.path());
        assert_eq!(
            unknown_tasks.take_report(),
            None,
            "nobody knows yet whose they are"
        );
        unknown_tasks.apply_list(&tasks(&[2, 9]));
        assert_eq!(unknown_tasks.take_report(), Some(tasks(&[1, 3])));
        assert_eq!(unknown_tasks.take_report(), None);
        let mut again = UnknownTasks::load(folder.path());
        assert!(again.contains(TaskId(1)) && !again.contains(TaskId(2)));
        again.remove(TaskId(1));
        assert_eq!(again.take_report(), Some(tasks(&[3])));
    }
}
