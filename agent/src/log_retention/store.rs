//! Moves a task's logs to the retention directory, and deletes those beyond the limits.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use kelson_agent_core::TaskOrder;
use kelson_model::id::TaskId;
use kelson_model::quantity::Bytes;
use kelson_model::task::{RUN_VARIABLE, StopReason};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::index::{Class, Group, Index};
use crate::record::{
    EXITED, ExitedRecord, LOGS, PREVIOUS, RECORD_VERSION, RUNNING, read_record, read_stop,
    write_record,
};

/// The file next to the logs that names their slot.
const SLOT: &str = "slot.json";
/// The slot key for tasks with an unreadable specification. No real key is a single word.
const UNREADABLE: &str = "unreadable";
/// What follows the slot in [`SLOT`]. An earlier release reads it as part of the slot's key.
const SUFFIXES: [(Class, &str); 2] = [(Class::Run, " run"), (Class::Failed, " failed")];
/// The least that a file or directory counts, so that the size limit also bounds inodes.
const INODE_BYTES: u64 = 4096;
/// The default number of logs per slot: of routine tasks, of the longest history of runs, and of
/// such a history in which every run has several failed attempts.
const ROUTINE_LOGS: u32 = 3;
const RUN_LOGS: u32 = 64;
const FAILED_LOGS: u32 = 256;
/// The number of evictions whose reason is remembered.
const MAX_REMOVALS: usize = 10_000;

/// The retention limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogRetention {
    /// The number of tasks per slot that did not fail; 0 retains no logs at all. By default it is
    /// 3, and enough for a history of runs.
    pub tasks: Option<u32>,
    /// The total disk usage in bytes.
    pub bytes: u64,
}

impl Default for LogRetention {
    fn default() -> Self {
        Self {
            tasks: None,
            bytes: 256 << 20,
        }
    }
}

impl LogRetention {
    fn per_slot(self, class: Class) -> u32 {
        match (class, self.tasks) {
            (Class::Failed, Some(tasks @ 1..)) => tasks.max(FAILED_LOGS),
            (_, Some(tasks)) => tasks,
            (Class::Routine, None) => ROUTINE_LOGS,
            (Class::Run, None) => RUN_LOGS,
            (Class::Failed, None) => FAILED_LOGS,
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

impl SlotRecord {
    fn new(Group { slot, class }: &Group) -> Self {
        let suffix = SUFFIXES.iter().find(|(of, _)| of == class);
        Self {
            version: RECORD_VERSION,
            slot: format!("{slot}{}", suffix.map_or("", |(_, suffix)| suffix)),
        }
    }

    fn group(&self) -> Group {
        let mut suffixes = SUFFIXES.into_iter();
        let found = suffixes.find_map(|(class, it)| Some((self.slot.strip_suffix(it)?, class)));
        let (slot, class) = found.unwrap_or((&self.slot, Class::Routine));
        let slot = slot.to_owned();
        Group { slot, class }
    }
}

/// Why a log was evicted.
#[derive(Debug, Clone, Copy)]
enum Removal {
    /// Its slot has this many newer ones.
    Count(u32),
    Size,
    Pressure,
}

#[derive(Debug, Default)]
struct State {
    index: Index,
    removals: BTreeMap<TaskId, Removal>,
}

/// The retained logs.
///
/// *Guarantees:* bounded in tasks per slot and in disk usage, including directories. *Caveats:* a
/// log may be deleted while it is being read, which ends the read.
#[derive(Debug)]
pub(crate) struct RetainedLogs {
    directory: PathBuf,
    limit: LogRetention,
    state: Mutex<State>,
}

impl RetainedLogs {
    /// Indexes the logs that a previous run retained. Blocks.
    pub(crate) fn open(directory: PathBuf, limit: LogRetention) -> Self {
        let retained = Self {
            directory,
            limit,
            state: Mutex::default(),
        };
        let mut found = Vec::new();
        let entries = fs::read_dir(&retained.directory).into_iter();
        for entry in entries.flatten().flatten() {
            let (name, path) = (entry.file_name(), entry.path());
            let task = name.to_str().and_then(|name| name.parse::<TaskId>().ok());
            let record = read_record::<SlotRecord>(&path, SLOT).ok().flatten();
            let since = fs::metadata(path.join(SLOT)).and_then(|it| it.modified());
            match task.zip(record) {
                Some((task, record)) => found.push((since.ok(), task, record.group())),
                None => delete(&path),
            }
        }
        found.sort_unstable();
        for (_, task, group) in found {
            retained.add(task, group);
        }
        retained
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn path(&self, task: TaskId) -> PathBuf {
        self.directory.join(task.to_string())
    }

    /// Retains the logs of a task that ran, before its directory is deleted. Without a matching
    /// order, they are filed under the unknown slot. Blocks.
    pub(crate) fn retain(&self, directory: &Path, task: TaskId, order: Option<&TaskOrder>) {
        let has_run = [RUNNING, PREVIOUS]
            .iter()
            .any(|it| directory.join(it).exists());
        if self.limit.tasks == Some(0) || !has_run {
            return;
        }
        let order = order.filter(|order| order.task == task);
        let group = Group {
            slot: match order {
                Some(order) => format!("{} {} {}", order.namespace, order.kind, order.name),
                None => UNREADABLE.to_owned(),
            },
            class: classify(directory, order),
        };
        let logs = directory.join(LOGS);
        let kept = write_record(&logs, SLOT, &SlotRecord::new(&group))
            .map_err(|error| error.to_string())
            .and_then(|()| fs::create_dir_all(&self.directory).map_err(|error| error.to_string()))
            .and_then(|()| fs::rename(&logs, self.path(task)).map_err(|error| error.to_string()));
        match kept {
            Ok(()) => self.add(task, group),
            Err(error) => {
                tracing::warn!(%task, error, "cannot retain the logs of a terminated task");
            }
        }
    }

    fn add(&self, task: TaskId, group: Group) {
        let bytes = disk_usage(&self.path(task));
        let state = &mut *self.lock();
        if bytes > self.limit.bytes {
            return self.evict(state, task, Removal::Size);
        }
        state.index.add(task, group.clone(), bytes);
        let count = self.limit.per_slot(group.class);
        let max = usize::try_from(count).unwrap_or(usize::MAX);
        while let Some(oldest) = state.index.over_count(&group, max) {
            self.evict(state, oldest, Removal::Count(count));
        }
        while let Some(victim) = state.index.over_size(self.limit.bytes) {
            self.evict(state, victim, Removal::Size);
        }
    }

    /// Deletes the logs beyond this size, to relieve the node's disk. Blocks.
    pub(crate) fn shrink_to(&self, bytes: u64) {
        let state = &mut *self.lock();
        while let Some(victim) = state.index.over_size(bytes) {
            self.evict(state, victim, Removal::Pressure);
        }
    }

    fn evict(&self, state: &mut State, task: TaskId, why: Removal) {
        state.index.remove(task);
        if state.removals.len() >= MAX_REMOVALS {
            state.removals.pop_first();
        }
        state.removals.insert(task, why);
        delete(&self.path(task));
    }

    /// Explains why this node has no logs of a task. Blocks while logs are being deleted.
    pub(crate) fn explain_absence(&self, task: TaskId) -> String {
        let size = Bytes(self.limit.bytes);
        let why = match self.lock().removals.get(&task) {
            _ if self.limit.tasks == Some(0) => "its agent retains none (--kept-outputs 0)".into(),
            Some(Removal::Count(count)) => {
                format!("its agent retains the last {count} such logs per slot (--kept-outputs)")
            }
            Some(Removal::Size) => format!(
                "the logs of terminated tasks on its node exceeded {size} (--kept-output-bytes)"
            ),
            Some(Removal::Pressure) => "it was deleted when its node ran low on disk".to_owned(),
            None => format!(
                "it never started, or its agent deleted it to stay within {size} and the number \
                 of logs per slot"
            ),
        };
        format!("the output of {task} is no longer retained: {why}")
    }
}

/// Classifies a terminated task by the records in its directory.
fn classify(directory: &Path, order: Option<&TaskOrder>) -> Class {
    let is_run = order.is_some_and(|it| it.environment.contains_key(RUN_VARIABLE));
    let policy = order.and_then(|it| it.restart.as_ref());
    let has_failed = match read_record::<ExitedRecord>(directory, EXITED) {
        // The log of a task that restarted in place covers its failed runs.
        _ if directory.join(PREVIOUS).exists() => true,
        Ok(Some(exit)) if exit.by_agent => {
            let stop = read_stop(directory);
            is_run
                || stop.is_some_and(|it| {
                    it.cause.is_some() || it.reason == StopReason::Unhealthy.as_str()
                })
        }
        Ok(Some(exit)) => {
            exit.code != Some(0) || exit.oom || policy.is_some_and(|it| !it.is_success_final)
        }
        Ok(None) | Err(_) => true,
    };
    match (has_failed, is_run) {
        (true, _) => Class::Failed,
        (false, true) => Class::Run,
        (false, false) => Class::Routine,
    }
}

fn delete(path: &Path) {
    if let Err(error) = fs::remove_dir_all(path) {
        tracing::warn!(path = %path.display(), %error, "cannot delete retained logs");
    }
}

/// What a directory and its files take on disk. Blocks may be allocated late, so a file counts at
/// least its length.
fn disk_usage(directory: &Path) -> u64 {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let all = entries
        .map(|it| it.metadata())
        .chain([fs::metadata(directory)]);
    let size = |it: fs::Metadata| it.blocks().saturating_mul(512).max(it.len()).max(1);
    all.flatten()
        .map(|it| size(it).next_multiple_of(INODE_BYTES))
        .sum()
}
