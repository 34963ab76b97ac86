//! Writes rows, keeping the journal and the indexes consistent.

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use kelson_model::drift::{DriftItem, DriftState};
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;

use super::drift_size_limits::{limit_agent_items, truncate_healed};
use super::journal::SeatTombstone;
use super::{RowKey, State};
use crate::object::{Object, row_of};
use crate::record::{Agent, Framework, Probation, Seat, Staged};
use crate::tasks::{Draft, Shape, TaskRef};

/// The right to update `workloads`, and the indexes of tasks, lookups and priorities.
#[derive(Debug)]
pub struct Owner(());
const OWNER: Owner = Owner(());

impl State {
    pub(crate) fn begin_entry(&mut self, index: Index, time: ClusterTime) {
        self.records.index = index;
        self.records.time = self.records.time.max(time);
        self.journal.begin_entry();
        self.trim_changes();
    }

    /// Records the term of a committed turn.
    pub(crate) fn set_term(&mut self, term: u64) {
        self.records.term = term;
    }

    /// Advances the entry up to which every seat has seen changes.
    pub(crate) fn raise_common_cursor(&mut self, cursor: Index) {
        self.records.common_cursor = self.records.common_cursor.max(cursor);
    }

    /// Raises the cluster version.
    pub(crate) fn raise_cluster_version(&mut self, version: u32) {
        self.records.cluster_version = self.records.cluster_version.max(version);
        self.index_all_namespaces();
        self.touch_all_services();
    }

    /// Sets the cluster ID, unless it is already set.
    pub(crate) fn set_cluster_id(&mut self, name: &str) {
        if self.records.cluster.is_empty() {
            name.clone_into(&mut self.records.cluster);
        }
    }

    pub(crate) fn next_task(&mut self) -> TaskId {
        self.records.last_task.0 += 1;
        self.records.last_task
    }

    pub(crate) fn next_agent(&mut self) -> AgentId {
        self.records.last_agent.0 += 1;
        self.records.last_agent
    }

    pub(crate) fn next_workload(&mut self) -> WorkloadId {
        self.records.last_workload.0 += 1;
        self.records.last_workload
    }

    pub(super) fn add_tombstone(&mut self, key: RowKey) {
        self.journal.add_tombstone(self.records.index, key);
    }

    pub(super) fn add_seat_tombstone(&mut self, seat: Arc<SeatId>, tombstone: SeatTombstone) {
        self.journal
            .add_seat_tombstone(self.records.index, seat, tombstone);
    }

    /// Writes an object, maps its workload to it, and records whether its scheduler's row changed.
    /// If its drift policy changed, its tasks' assignments are resent.
    pub(crate) fn put_object(&mut self, mut object: Object) {
        self.track_release(&object);
        let at = self.records.index;
        self.journal.touch_object(at, &object.key);
        if let Some(workload) = object.workload
            && self.workloads.get(&workload) != Some(&object.key)
        {
            self.records
                .workloads
                .write(OWNER)
                .insert(workload, object.key.clone());
        }
        let known = self.objects.get(&object.key);
        let seen = |it: &Object| {
            (
                row_of(it, 0),
                it.scale
                    .as_ref()
                    .map(|scale| (scale.count, it.rollback.is_some())),
            )
        };
        let is_seen = object.row_changed != Index(0)
            && known.is_some_and(|known| seen(known) == seen(&object));
        let is_order_new =
            known.is_some_and(|known| known.lifecycle.drift != object.lifecycle.drift);
        if !is_seen {
            object.row_changed = at;
            self.settle_scale(&mut object);
        }
        let workload = object.workload.filter(|_| is_order_new);
        let key = object.key.clone();
        self.priority_index.write(OWNER).put(&object);
        let object = Arc::new(object);
        self.directory.write(OWNER).put_object(&object);
        // Before and after, because it may lose or gain its ports.
        self.touch_service(&key);
        self.records.objects.insert(key.clone(), object);
        self.touch_service(&key);
        self.index_terminating(&key);
        self.index_namespace(&key);
        if let Some(workload) = workload {
            self.reassign_workload(workload);
        }
    }

    /// Puts a workload's object under another key, which is free.
    pub(crate) fn rekey_object(&mut self, from: &ObjectKey, to: &ObjectKey) {
        self.touch_service(from);
        if let Some(object) = self.records.objects.remove(from) {
            self.directory.write(OWNER).forget_key(from);
            self.add_tombstone(RowKey::Object(Arc::new(from.clone())));
            self.put_object(Object {
                key: to.clone(),
                ..Arc::unwrap_or_clone(object)
            });
        }
    }

    /// Drops an object whose tasks have all terminated, and those tasks.
    pub(crate) fn drop_object(&mut self, key: &ObjectKey) {
        if !self.objects.contains_key(key) {
            return;
        }
        self.add_tombstone(RowKey::Object(Arc::new(key.clone())));
        if let Some(workload) = self.orphan_tasks(key) {
            self.drop_tasks_of(workload);
        }
    }

    /// Drops an object, leaving its tasks under the old workload ID until they terminate. Returns
    /// that ID.
    pub(crate) fn orphan_tasks(&mut self, key: &ObjectKey) -> Option<WorkloadId> {
        self.touch_service(key);
        let object = self.records.objects.remove(key)?;
        self.directory.write(OWNER).forget_key(key);
        self.index_namespace(key);
        let workload = object.workload?;
        self.priority_index.write(OWNER).forget(workload);
        self.directory.write(OWNER).forget(workload);
        self.records.workloads.write(OWNER).remove(&workload);
        self.drop_workload_records(workload);
        self.index_terminating(key);
        let mut seats: BTreeSet<Arc<SeatId>> = BTreeSet::new();
        seats.extend(self.seat_of(key).map(Arc::new));
        seats.extend(
            self.tasks_of(workload)
                .map(|task| Arc::clone(&task.shape().seat)),
        );
        for seat in seats {
            self.add_seat_tombstone(seat, SeatTombstone::Workload(workload));
        }
        Some(workload)
    }

    /// Drops the tasks of a workload, all of which have terminated.
    pub(crate) fn drop_tasks_of(&mut self, workload: WorkloadId) {
        let tasks: Vec<TaskId> = self.tasks_of(workload).map(|task| task.id()).collect();
        for task in tasks {
            self.drop_task(task);
        }
    }

    /// Writes a task. If the running or healthy count changes, its object is marked changed too.
    pub(crate) fn put_task(&mut self, mut task: Draft) {
        let at = self.records.index;
        let id = task.as_ref().id();
        let known = self.records.tasks.get(id);
        let is_journaled = known.is_some_and(|known| known.changed() == at);
        task.set_changed(at);
        if known.is_none_or(|known| !known.shares_cold_with(task.as_ref())) {
            self.task_index.write(OWNER).share_cold(&mut task);
        }
        let counts_changed = self.task_index.write(OWNER).put(known, task.as_ref(), at);
        // Its object may already be deleted.
        if counts_changed && self.workloads.contains_key(&task.as_ref().workload()) {
            self.journal.touch_object(at, task.as_ref().object());
        }
        self.records.tasks.put(task);
        if !is_journaled {
            self.journal.record_change(at, RowKey::Task(id));
        }
    }

    /// Marks a task changed without modifying it.
    pub(crate) fn touch_task(&mut self, id: TaskId) {
        if let Some(task) = self.tasks.get(id).map(TaskRef::draft) {
            self.put_task(task);
        }
    }

    /// Interns a shape for the tasks of its workload.
    pub(crate) fn share_shape(&mut self, shape: Shape) -> Arc<Shape> {
        self.task_index.write(OWNER).share_shape(shape)
    }

    pub(crate) fn drop_task(&mut self, id: TaskId) {
        let Some(task) = self.records.tasks.remove(id) else {
            return;
        };
        let task = task.as_ref();
        self.task_index.write(OWNER).remove(task);
        self.drop_mailbox(task.seat(), id);
        self.add_tombstone(RowKey::Task(id));
        self.add_seat_tombstone(
            Arc::clone(&task.shape().seat),
            SeatTombstone::Task(id, task.agent()),
        );
    }

    /// Writes an agent.
    pub(crate) fn put_agent(&mut self, agent: Agent) {
        self.journal.touch_agent(self.records.index, agent.id);
        let known = self.records.agents.get(&agent.id);
        self.directory
            .write(OWNER)
            .put_agent(known.map(AsRef::as_ref), &agent);
        self.records.agents.insert(agent.id, Arc::new(agent));
    }

    /// Deletes an agent that is gone, and has neither a reservation nor a claim.
    pub(crate) fn drop_gone_agent(&mut self, id: AgentId) {
        if let Some(agent) = self.records.agents.remove(&id) {
            self.directory.write(OWNER).drop_gone_agent(&agent);
            self.add_tombstone(RowKey::Agent(id));
        }
    }

    /// Writes a seat.
    pub(crate) fn put_seat(&mut self, seat: Seat) {
        self.journal.touch_seat(self.records.index, &seat.id);
        self.records.seats.insert(seat.id.clone(), Arc::new(seat));
    }

    /// Creates a seat if it does not exist.
    pub(crate) fn ensure_seat(&mut self, id: &SeatId) {
        if !self.seats.contains_key(id) {
            self.put_seat(Seat {
                id: id.clone(),
                turn_no: 0,
                cursor: Index(0),
                demand: Arc::default(),
                demand_version: 0,
                wake_at: None,
                wake_at_wall: None,
                pairs: OrdMap::new(),
                pairs_size: 0,
                said_at: Index(0),
                refusals: Arc::default(),
                used: Resources::default(),
                calls: OrdMap::new(),
                heard: Index(0),
                messages: OrdMap::new(),
                mailboxes: OrdMap::new(),
                waiting_size: 0,
                recipients: OrdSet::new(),
                pairs_before: OrdMap::new(),
                skipped: OrdMap::new(),
                isolated: OrdMap::new(),
            });
        }
    }

    pub(crate) fn put_framework(&mut self, framework: Framework) {
        let key = framework.key.clone();
        self.journal.touch_framework(self.records.index, &key);
        // The health of its object is derived from it.
        if self.objects.contains_key(&key) {
            self.journal.touch_object(self.records.index, &key);
        }
        let known = self.records.frameworks.get(&key);
        let known = known.map(AsRef::as_ref);
        self.directory
            .write(OWNER)
            .put_framework(known, Some(&framework));
        self.records
            .frameworks
            .insert(key.clone(), Arc::new(framework));
        self.index_terminating(&key);
    }

    pub(crate) fn put_probation(&mut self, key: &ObjectKey, probation: Option<Probation>) {
        match probation {
            Some(probation) => self
                .records
                .probations
                .insert(key.clone(), probation.into()),
            None => self.records.probations.remove(key),
        };
    }

    pub(crate) fn drop_framework(&mut self, key: &ObjectKey) {
        self.close_probation(key);
        if let Some(framework) = self.records.frameworks.remove(key) {
            self.add_tombstone(RowKey::Framework(Arc::new(key.clone())));
            self.directory
                .write(OWNER)
                .put_framework(Some(&framework), None);
            self.index_terminating(key);
        }
    }

    fn index_terminating(&mut self, key: &ObjectKey) {
        if key.kind == "Framework" {
            let is_leaving = self.records.is_terminating(key);
            self.directory.write(OWNER).set_terminating(key, is_leaving);
        }
    }

    pub(crate) fn put_staged(&mut self, source: &str, staged: Staged) {
        self.records
            .staged
            .insert(source.to_owned(), Arc::new(staged));
    }

    pub(crate) fn drop_staged(&mut self, source: &str) {
        self.records.staged.remove(source);
    }

    /// Writes the drift ledger: the first open items and the newest healed ones, truncated to fit
    /// in one row.
    pub(crate) fn put_drift(&mut self, items: Vec<Arc<DriftItem>>) {
        let (mut open, mut healed): (Vec<_>, Vec<_>) = items
            .into_iter()
            .partition(|item| item.state == DriftState::Open);
        limit_agent_items(&mut open);
        open.truncate(DriftItem::MAX_OPEN);
        healed.sort_by_key(|item| item.healed_at);
        let surplus = healed.len().saturating_sub(DriftItem::MAX_HEALED);
        let mut healed = healed.split_off(surplus);
        healed.iter_mut().for_each(truncate_healed);
        let ledger = open.into_iter().chain(healed).collect();
        if ledger != self.drift {
            self.journal.touch_drift(self.records.index);
            self.records.drift = ledger;
            self.directory.write(OWNER).index_drift(&self.records);
        }
    }
}
