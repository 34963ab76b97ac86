//! Tracks the retained logs, and chooses which to evict.
//!
//! *Guarantees:* a workload loses the log of a failure only when it has no other logs left. Other
//! workloads' successes evict it only while they have less than their reserve. Each operation takes
//! logarithmic time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::TaskId;

/// Successful tasks keep this fraction of the limit, or old failures would evict every new log.
const RESERVE_DIVISOR: u64 = 8;

/// What a log is evidence of. Each class has its own limit per slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// A task that finished or was stopped as planned.
    Routine,
    /// A successful task of a run, which a history lists.
    Run,
    /// A task that failed, was restarted, or did not complete its run.
    Failed,
}

/// The slot and class of a log.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Group {
    /// `NAMESPACE KIND NAME.SLOT`.
    pub(super) slot: String,
    pub(super) class: Class,
}

impl Group {
    fn workload(&self) -> &str {
        let parts = self.slot.rsplit_once('.');
        parts.map_or(self.slot.as_str(), |(workload, _)| workload)
    }
}

/// Logs by the order in which they were retained. Task IDs would put a long-running task first.
type Queue = BTreeMap<u64, TaskId>;

fn oldest(queue: &Queue) -> Option<TaskId> {
    queue.values().next().copied()
}

#[derive(Debug)]
struct Entry {
    group: Group,
    sequence: u64,
    bytes: u64,
}

/// The logs of failures, or all others.
#[derive(Debug, Default)]
struct Pool {
    bytes: u64,
    all: Queue,
    /// The size and logs of each workload.
    workloads: BTreeMap<Arc<str>, (u64, Queue)>,
    by_size: BTreeSet<(u64, Arc<str>)>,
}

impl Pool {
    fn change(&mut self, workload: &str, change: impl Fn(&mut u64, &mut Queue)) {
        change(&mut self.bytes, &mut self.all);
        let (mut bytes, mut logs) = self.workloads.remove(workload).unwrap_or_default();
        let workload: Arc<str> = workload.into();
        self.by_size.remove(&(bytes, Arc::clone(&workload)));
        change(&mut bytes, &mut logs);
        if !logs.is_empty() {
            self.by_size.insert((bytes, Arc::clone(&workload)));
            self.workloads.insert(workload, (bytes, logs));
        }
    }

    /// The oldest log, unless a workload with several logs has more than half of the pool.
    fn victim(&self) -> Option<TaskId> {
        let (bytes, largest) = self.by_size.last()?;
        let (_, logs) = self.workloads.get(largest)?;
        match *bytes > self.bytes / 2 && logs.len() > 1 {
            true => oldest(logs),
            false => oldest(&self.all),
        }
    }
}

/// All retained logs.
#[derive(Debug, Default)]
pub(super) struct Index {
    entries: BTreeMap<TaskId, Entry>,
    groups: BTreeMap<Group, Queue>,
    failed: Pool,
    others: Pool,
    added: u64,
}

impl Index {
    pub(super) fn add(&mut self, task: TaskId, group: Group, bytes: u64) {
        self.remove(task);
        self.added += 1;
        let sequence = self.added;
        let queue = self.groups.entry(group.clone()).or_default();
        queue.insert(sequence, task);
        self.pool(group.class)
            .change(group.workload(), |sum, logs| {
                *sum = sum.saturating_add(bytes);
                logs.insert(sequence, task);
            });
        self.entries.insert(
            task,
            Entry {
                group,
                sequence,
                bytes,
            },
        );
    }

    pub(super) fn remove(&mut self, task: TaskId) {
        let Some(Entry {
            group,
            sequence,
            bytes,
        }) = self.entries.remove(&task)
        else {
            return;
        };
        self.pool(group.class)
            .change(group.workload(), |sum, logs| {
                *sum = sum.saturating_sub(bytes);
                logs.remove(&sequence);
            });
        if let Some(queue) = self.groups.get_mut(&group) {
            queue.remove(&sequence);
            if queue.is_empty() {
                self.groups.remove(&group);
            }
        }
    }

    fn pool(&mut self, class: Class) -> &mut Pool {
        match class {
            Class::Failed => &mut self.failed,
            Class::Routine | Class::Run => &mut self.others,
        }
    }

    /// The oldest log of a group, if it has more than `max`.
    pub(super) fn over_count(&self, group: &Group, max: usize) -> Option<TaskId> {
        oldest(self.groups.get(group).filter(|it| it.len() > max)?)
    }

    /// The next log to evict, if all of them take more than `max` bytes.
    pub(super) fn over_size(&self, max: u64) -> Option<TaskId> {
        if self.failed.bytes.saturating_add(self.others.bytes) <= max {
            return None;
        }
        let is_reserved = self.others.bytes <= max / RESERVE_DIVISOR;
        let Some(failed) = self.failed.victim().filter(|_| is_reserved) else {
            return self.others.victim();
        };
        let workload = self.entries.get(&failed)?.group.workload();
        let own = self.others.workloads.get(workload);
        own.and_then(|(_, logs)| oldest(logs)).or(Some(failed))
    }
}
