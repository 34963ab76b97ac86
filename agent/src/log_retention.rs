//! Retains the logs of each slot's most recent terminated tasks after their directories are
//! deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;
use serde::{Deserialize, Serialize};

use crate::record::{LOGS, PREVIOUS, RECORD_VERSION, RUNNING, read_record, write_record};

/// The file next to the logs that names their slot.
const SLOT: &str = "slot.json";
/// The slot key for tasks with an unreadable specification. No real key is a single word.
const UNREADABLE: &str = "unreadable";

/// The retention limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// The number of terminated tasks per slot.
    pub tasks: u32,
    /// The total size in bytes.
    pub bytes: u64,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self {
            tasks: 3,
            bytes: 256 << 20,
        }
    }
}

/// `slot.json`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct SlotRecord {
    version: u32,
    slot: String,
}

#[derive(Debug, Default)]
struct Index {
    tasks: BTreeMap<TaskId, (String, u64)>,
    by_slot: BTreeMap<String, BTreeSet<TaskId>>,
    bytes: u64,
}

/// The retained logs.
///
/// *Guarantees:* bounded in tasks per slot and in total bytes; within a slot, older tasks are
/// evicted first. *Caveats:* a log may be deleted while it is being read, which ends the read.
#[derive(Debug)]
pub(crate) struct RetainedLogs {
    directory: PathBuf,
    limit: LogRetention,
    index: Mutex<Index>,
}

impl RetainedLogs {
    /// Indexes the logs that a previous run retained. Blocks.
    pub(crate) fn open(directory: PathBuf, limit: LogRetention) -> Self {
        let retained = Self {
            directory,
            limit,
            index: Mutex::default(),
        };
        {
            let mut index = retained.lock();
            for entry in fs::read_dir(&retained.directory)
                .into_iter()
                .flatten()
                .flatten()
            {
                let name = entry.file_name();
                let task = name.to_str().and_then(|name| name.parse::<TaskId>().ok());
                let slot = read_record::<SlotRecord>(&entry.path(), SLOT)
                    .ok()
                    .flatten();
                match (task, slot) {
                    (Some(task), Some(record)) => {
                        index.add(task, record.slot, size_of(&entry.path()));
                    }
                    (_, _) => retained.delete(&entry.path()),
                }
            }
            retained.prune(&mut index, limit.bytes);
        }
        retained
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Retains the logs of a task that ran, before its directory is deleted. Without a matching
    /// order, they are filed under the unknown slot. Blocks.
    pub(crate) fn retain(&self, directory: &Path, task: TaskId, order: Option<&TaskOrder>) {
        if self.limit.tasks == 0
            || ![RUNNING, PREVIOUS]
                .iter()
                .any(|it| directory.join(it).exists())
        {
            return;
        }
        let (logs, to) = (directory.join(LOGS), self.directory.join(task.to_string()));
        let slot = match order.filter(|order| order.task == task) {
            Some(order) => format!("{} {} {}", order.namespace, order.kind, order.name),
            None => UNREADABLE.to_owned(),
        };
        let record = SlotRecord {
            version: RECORD_VERSION,
            slot: slot.clone(),
        };
        let kept = write_record(&logs, SLOT, &record)
            .map_err(|error| error.to_string())
            .and_then(|()| fs::create_dir_all(&self.directory).map_err(|error| error.to_string()))
            .and_then(|()| fs::rename(&logs, &to).map_err(|error| error.to_string()));
        if let Err(error) = kept {
            tracing::warn!(%task, error, "cannot retain the logs of a terminated task");
            return;
        }
        let mut index = self.lock();
        index.add(task, slot, size_of(&to));
        self.prune(&mut index, self.limit.bytes);
    }

    /// Deletes the oldest logs beyond this size. Blocks.
    pub(crate) fn shrink_to(&self, bytes: u64) {
        self.prune(&mut self.lock(), bytes);
    }

    /// Deletes the oldest of each slot, then the oldest of all, until the rest is within the limit.
    fn prune(&self, index: &mut Index, bytes: u64) {
        let max_tasks = usize::try_from(self.limit.tasks).unwrap_or(usize::MAX);
        let mut surplus: Vec<TaskId> = Vec::new();
        for tasks in index.by_slot.values() {
            let count = tasks.len().saturating_sub(max_tasks);
            surplus.extend(tasks.iter().take(count));
        }
        for task in surplus {
            self.evict(index, task);
        }
        while index.bytes > bytes
            && let Some(oldest) = index.tasks.keys().next().copied()
        {
            self.evict(index, oldest);
        }
    }

    fn evict(&self, index: &mut Index, task: TaskId) {
        index.remove(task);
        self.delete(&self.directory.join(task.to_string()));
    }

    fn delete(&self, path: &Path) {
        if let Err(error) = fs::remove_dir_all(path) {
            tracing::warn!(path = %path.display(), %error, "cannot delete retained logs");
        }
    }
}

impl Index {
    fn add(&mut self, task: TaskId, slot: String, size: u64) {
        self.bytes += size;
        self.by_slot.entry(slot.clone()).or_default().insert(task);
        self.tasks.insert(task, (slot, size));
    }

    fn remove(&mut self, task: TaskId) {
        let Some((slot, size)) = self.tasks.remove(&task) else {
            return;
        };
        self.bytes = self.bytes.saturating_sub(size);
        if let Some(tasks) = self.by_slot.get_mut(&slot) {
            tasks.remove(&task);
            if tasks.is_empty() {
                self.by_slot.remove(&slot);
            }
        }
    }
}

/// The bytes of the files in a directory.
fn size_of(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .filter_map(|entry| Some(entry.metadata().ok()?.len()))
        .sum()
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use kelson_model::template::TaskTemplate;

    fn order(task: u64, name: &str) -> TaskOrder {
        let spec = serde_json::json!({"run": {"command": "true"}});
        TaskOrder {
            task: TaskId(task),
            generation: 1,
            name: name.to_owned(),
            namespace: "default".to_owned(),
            kind: "Service".to_owned(),
            workload: "web".to_owned(),
            template: TaskTemplate::from_spec(&spec, "").unwrap(),
            ports: BTreeMap::new(),
            environment: BTreeMap::new(),
            devices: BTreeMap::new(),
            enforce_drift: true,
            forbids_root: false,
            workload_generation: None,
            task_address: None,
            readiness_port: None,
            copy_of: None,
            priority: Default::default(),
            restart: None,
            volumes: Vec::new(),
        }
    }

    fn finish_task(retained: &RetainedLogs, root: &Path, task: u64, name: &str, size: usize) {
        finish_with_order(retained, root, task, Some(&order(task, name)), size);
    }

    fn finish_with_order(
        retained: &RetainedLogs,
        root: &Path,
        task: u64,
        order: Option<&TaskOrder>,
        size: usize,
    ) {
        let directory = root.join("tasks").join(format!("tsk_{task}"));
        fs::create_dir_all(directory.join(LOGS)).unwrap();
        fs::write(directory.join(RUNNING), "{}").unwrap();
        fs::write(directory.join(LOGS).join("stdout.log"), vec![b'x'; size]).unwrap();
        retained.retain(&directory, TaskId(task), order);
    }

    fn kept(root: &Path) -> Vec<TaskId> {
        let entries = fs::read_dir(root.join("ended")).unwrap();
        let mut kept: Vec<TaskId> = entries
            .map(|entry| {
                entry
                    .unwrap()
                    .file_name()
                    .to_str()
                    .unwrap()
                    .parse()
                    .unwrap()
            })
            .collect();
        kept.sort();
        kept
    }

    #[test]
    fn each_slots_latest_logs_are_retained_across_restarts() {
        let root = tempfile::tempdir().unwrap();
        let limit = LogRetention {
            tasks: 2,
            bytes: 1 << 20,
        };
        let retained = RetainedLogs::open(root.path().join("ended"), limit);
        for task in [1, 2, 4, 5] {
            finish_task(&retained, root.path(), task, "web.0", 10);
        }
        finish_task(&retained, root.path(), 3, "web.1", 10);
        assert_eq!(kept(root.path()), [3, 4, 5].map(TaskId));
        fs::create_dir(root.path().join("ended/tsk_9")).unwrap();
        let one = LogRetention { tasks: 1, ..limit };
        RetainedLogs::open(root.path().join("ended"), one);
        assert_eq!(kept(root.path()), [3, 5].map(TaskId));
    }

    #[test]
    fn tasks_with_an_unknown_slot_share_a_separate_one() {
        let root = tempfile::tempdir().unwrap();
        let limit = LogRetention {
            tasks: 2,
            bytes: 10_000,
        };
        let retained = RetainedLogs::open(root.path().join("ended"), limit);
        finish_task(&retained, root.path(), 1, "web.0", 10);
        for task in [2, 3] {
            finish_with_order(&retained, root.path(), task, None, 10);
        }
        // Another task's specification does not identify this task's slot.
        finish_with_order(&retained, root.path(), 4, Some(&order(1, "web.0")), 10);
        assert_eq!(kept(root.path()), [1, 3, 4].map(TaskId));
        let slot = fs::read_to_string(root.path().join("ended/tsk_4").join(SLOT)).unwrap();
        assert!(slot.contains("unreadable"), "{slot}");
        RetainedLogs::open(root.path().join("ended"), limit);
        assert_eq!(kept(root.path()), [1, 3, 4].map(TaskId));
        finish_with_order(&retained, root.path(), 5, None, 9900);
        assert_eq!(
            kept(root.path()),
            [4, 5].map(TaskId),
            "the bytes are those of all"
        );
    }

    #[test]
    fn the_oldest_logs_are_evicted_over_the_size_limit() {
        let root = tempfile::tempdir().unwrap();
        let limit = LogRetention {
            tasks: 10,
            bytes: 10_000,
        };
        let retained = RetainedLogs::open(root.path().join("ended"), limit);
        for task in 1..=4 {
            finish_task(&retained, root.path(), task, &format!("web.{task}"), 4000);
        }
        assert_eq!(kept(root.path()), [3, 4].map(TaskId));
        finish_task(&retained, root.path(), 5, "web.5", 20_000);
        assert!(kept(root.path()).is_empty(), "it alone is too much");
    }
}
