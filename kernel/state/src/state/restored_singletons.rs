//! Tracks the singletons that may run on an agent which joined after the restored snapshot.
//!
//! The kernel cannot wait for an agent that it does not know, so it waits for evidence instead.
//!
//! *Flow*: a restore lists the tasks of each singleton. A task leaves the list when its agent still
//! has it, when its successor is reported as unmanaged, or when an operator releases it. Schedulers
//! of workloads with roles find the first of these cases under `of/WORKLOAD/kelson.restored`. Only
//! an operator releases a workload that is listed without tasks, unless its one instance is
//! reported as unmanaged.
//! *Guarantees*: neither the order nor the timing of agents' reports matters.
//! *Caveats*: only a strict restore lists workloads that were idle in the snapshot, or are created
//! after the last known agent has rejoined. That needs an operator to finish it, which the released
//! procedure does not include.

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use kelson_model::feature::Feature;
use kelson_model::id::{AgentId, TaskId, WorkloadId};
use kelson_model::object::Health;
use kelson_model::task::{ExitCause, TaskState, TaskStatus};
use serde::{Deserialize, Serialize};

use super::State;
use super::start_holds::parse_task_name;
use super::workloads::max_count;
use crate::object::Object;

/// The right to update `unaccounted`.
#[derive(Debug)]
pub struct Owner(());
const OWNER: Owner = Owner(());

const NOTE: &str = "kelson.restored";

/// What a scheduler is told about a restore.
#[derive(Serialize, Deserialize)]
struct RestoreNote {
    /// Identifies the restore.
    index: u64,
    /// The tasks of the snapshot that the old cluster never stopped.
    confirmed: Vec<u64>,
}

/// Whether a status shows that the old cluster did not stop the task. An agent drops a task once
/// the kernel has seen it exit, but keeps one that was replaced while its node was down.
fn confirms(status: &TaskStatus) -> bool {
    match status.exit.as_ref().and_then(|it| it.cause) {
        // A successor has lost its lease too.
        Some(cause) => cause == ExitCause::Fenced,
        None => matches!(
            status.state,
            TaskState::Starting | TaskState::Running | TaskState::Finished | TaskState::Failed
        ),
    }
}

impl State {
    /// Makes a restore strict: all singletons are listed, also idle and future ones, until it is
    /// finished. It does nothing if the cluster version cannot store that.
    pub fn hold_until_finished(&mut self) {
        if self.has(Feature::StartHolds) {
            self.records.unfinished_restore = Some(self.index);
            self.track_unaccounted(&Self::default());
        }
    }

    /// Releases all workloads, and lists no further ones.
    pub(crate) fn finish_restore(&mut self) {
        self.records.unfinished_restore = None;
        self.records.unaccounted.write(OWNER).clear();
    }

    /// Lists the singletons that did not exist in `before`, while known agents are awaited or a
    /// strict restore is unfinished.
    pub(crate) fn track_unaccounted(&mut self, before: &Self) {
        let is_restoring =
            self.unfinished_restore.is_some() || !self.directory.awaited().is_empty();
        if !self.has(Feature::StartHolds) || !is_restoring && self.unaccounted.is_empty() {
            return;
        }
        // The snapshot of an older version could not store the list.
        let empty = OrdMap::new();
        let known = if before.has(Feature::StartHolds) {
            &before.objects
        } else {
            &empty
        };
        let objects = self.objects.clone();
        for item in known.diff(&objects) {
            let (old, new) = match item {
                DiffItem::Add(_, new) => (None, Some(new)),
                DiffItem::Update { old, new } => (Some(old.1), Some(new.1)),
                DiffItem::Remove(_, old) => (Some(old), None),
            };
            if let Some(workload) = old.and_then(|it| it.workload)
                && !self.workloads.contains_key(&workload)
            {
                self.release_unaccounted(workload);
            }
            if let Some(new) = new.filter(|it| is_restoring && self.is_singleton(it))
                && !old.is_some_and(|it| before.is_singleton(it))
            {
                self.list_unaccounted(new);
            }
        }
    }

    fn is_singleton(&self, object: &Object) -> bool {
        let kind = self.template_reader(&object.key).kind;
        object.workload.is_some()
            && !kind.is_some_and(|it| it.is_per_agent())
            && max_count(self, object).is_none_or(|it| it == 1)
    }

    fn list_unaccounted(&mut self, object: &Object) {
        let Some(workload) = object.workload else {
            return;
        };
        let mut tasks = OrdMap::new();
        let is_strict = self.unfinished_restore.is_some();
        let has_count = max_count(self, object).is_some();
        // In a Job, a task that is found says nothing about later runs, retries or indexes.
        if !is_strict || has_count || self.has_roles(object) {
            let is_idle = !is_strict && !has_count && object.status.health == Health::Healthy;
            let live = || self.live_tasks_of(workload);
            let awaited = live().filter(|it| self.directory.awaited().contains(&it.agent()));
            tasks.extend(awaited.map(|it| (it.id(), it.slot())));
            if tasks.is_empty() && (is_idle || live().next().is_some()) {
                return;
            }
        }
        self.records
            .unaccounted
            .write(OWNER)
            .insert(workload, tasks);
        if self.has_roles(object) {
            let (index, confirmed) = (self.index.0, Vec::new());
            self.update_scheduler_note(workload, NOTE, |_| Some(RestoreNote { index, confirmed }));
        }
    }

    /// Removes a task from the list, and its workload with the last one. Returns the workload if
    /// the task was listed.
    pub(crate) fn account_for(&mut self, task: TaskId) -> Option<WorkloadId> {
        let workload = self.tasks.get(task)?.workload();
        let (_, rest) = self.unaccounted.get(&workload)?.extract(&task)?;
        self.keep_unaccounted(workload, rest);
        Some(workload)
    }

    fn keep_unaccounted(&mut self, workload: WorkloadId, rest: OrdMap<TaskId, u32>) {
        if rest.is_empty() {
            self.records.unaccounted.write(OWNER).remove(&workload);
        } else {
            self.records.unaccounted.write(OWNER).insert(workload, rest);
        }
    }

    /// Accounts for a task that its agent still has.
    pub(crate) fn account_for_status(&mut self, agent: AgentId, status: &TaskStatus) {
        if !self.unaccounted.is_empty()
            && confirms(status)
            && self
                .tasks
                .get(status.task)
                .is_some_and(|it| it.agent() == agent)
            && let Some(workload) = self.account_for(status.task)
        {
            self.update_scheduler_note(workload, NOTE, |mut note: Option<RestoreNote>| {
                note.as_mut()?.confirmed.push(status.task.0);
                note
            });
        }
    }

    /// Accounts for the tasks whose successors are unmanaged on an agent.
    pub(super) fn account_for_unmanaged(&mut self, agent: AgentId) {
        let places: Vec<_> = self
            .unknown_tasks_on(agent)
            .filter_map(|(_, it)| parse_task_name(it))
            .collect();
        for (key, slot) in places {
            if let Some(object) = self.objects.get(&key)
                && let Some(workload) = object.workload
                && let Some(tasks) = self.unaccounted.get(&workload)
            {
                let is_single = max_count(self, object) == Some(1);
                // Without a task in the snapshot, it is unknown how many there are to find.
                if is_single || !tasks.is_empty() {
                    let rest = tasks
                        .clone()
                        .into_iter()
                        .filter(|it| !is_single && it.1 != slot);
                    self.keep_unaccounted(workload, rest.collect());
                }
            }
        }
    }

    /// Removes a workload from the list.
    pub(crate) fn release_unaccounted(&mut self, workload: WorkloadId) {
        self.records.unaccounted.write(OWNER).remove(&workload);
    }
}
