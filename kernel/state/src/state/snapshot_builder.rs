//! Builds a state row by row from a snapshot, and defines the row of singleton fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, MemberId, TaskId, VolumeId, WorkloadId};
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::SeatId;

use super::journal::{Journal, SeatTombstone};
use super::{Records, RowKey, State};
use crate::record::Task;
use crate::tasks::TasksBuilder;

/// The singleton fields of a state.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct HeadRow {
    pub(crate) cluster: String,
    pub(crate) index: Index,
    pub(crate) time: ClusterTime,
    pub(crate) term: u64,
    pub(crate) common_cursor: Index,
    pub(crate) cluster_version: u32,
    pub(crate) last_task: TaskId,
    pub(crate) last_agent: AgentId,
    pub(crate) last_workload: WorkloadId,
    pub(crate) last_member: MemberId,
    pub(crate) forgotten: Option<ClusterTime>,
    pub(crate) capacity_version: u64,
    pub(crate) loss_limit: Option<u32>,
    pub(crate) losses_released: ClusterTime,
    pub(crate) rules: u64,
    pub(crate) audit_floor: Index,
    /// When the drift ledger changed last.
    pub(crate) drift_changed: Option<Index>,
    /// The floors of the journal.
    pub(crate) floor: Index,
    pub(crate) seat_tombstone_floor: Index,
    pub(crate) event_floor: Index,
    /// The number of events of the newest entry.
    pub(crate) events_of_entry: u32,
    pub(crate) epoch: WallTime,
    pub(crate) last_volume: VolumeId,
    pub(crate) notified_through: u64,
}

/// A state that is being read.
#[derive(Debug, Default)]
pub(crate) struct StateBuilder {
    /// The rows so far. The caller must also record each row's change index.
    pub(crate) records: Records,
    tasks: TasksBuilder,
    journal: Journal,
    /// The interned seat IDs of seat tombstones.
    seats: BTreeMap<SeatId, Arc<SeatId>>,
    has_head: bool,
}

impl StateBuilder {
    /// Sets the singleton fields. Returns `false` if they were already set.
    pub(crate) fn put_head(&mut self, row: HeadRow) -> bool {
        let HeadRow {
            cluster,
            index,
            time,
            term,
            common_cursor,
            cluster_version,
            last_task,
            last_agent,
            last_workload,
            last_member,
            forgotten,
            capacity_version,
            loss_limit,
            losses_released,
            rules,
            audit_floor,
            drift_changed,
            floor,
            seat_tombstone_floor,
            event_floor,
            events_of_entry,
            epoch,
            last_volume,
            notified_through,
        } = row;
        let records = &mut self.records;
        records.cluster = cluster;
        records.index = index;
        records.time = time;
        records.epoch = epoch;
        records.term = term;
        records.common_cursor = common_cursor;
        records.cluster_version = cluster_version;
        records.last_task = last_task;
        records.last_agent = last_agent;
        records.last_workload = last_workload;
        records.last_member = last_member;
        records.forgotten = forgotten;
        records.capacity_version = capacity_version;
        records.loss_limit = loss_limit;
        records.losses_released = losses_released;
        records.rules = rules;
        records.audit_floor = audit_floor;
        records.last_volume = last_volume;
        records.notified_through = notified_through;
        self.journal
            .set_floors(floor, seat_tombstone_floor, event_floor, events_of_entry);
        self.put_changed(RowKey::Drift, drift_changed);
        !std::mem::replace(&mut self.has_head, true)
    }

    /// Adds a task with its change index. Returns `false` for a duplicate.
    pub(crate) fn put_task(&mut self, task: &Task, changed: Option<Index>) -> bool {
        self.tasks.put(task, changed.unwrap_or(self.records.index))
    }

    /// Sets the change index of a row other than a task, if known.
    pub(crate) fn put_changed(&mut self, key: RowKey, changed: Option<Index>) {
        if let Some(index) = changed {
            self.journal.set_changed(key, index);
        }
    }

    /// Adds a tombstone, after all existing rows. Returns `false` if it is out of order.
    pub(crate) fn put_tombstone(&mut self, index: Index, key: RowKey) -> bool {
        self.journal.restore_tombstone(index, key)
    }

    /// Adds a seat tombstone. Returns `false` if it is out of order.
    pub(crate) fn put_seat_tombstone(
        &mut self,
        index: Index,
        seat: SeatId,
        tombstone: SeatTombstone,
    ) -> bool {
        let seat = match self.seats.get(&seat) {
            Some(known) => Arc::clone(known),
            None => {
                let shared = Arc::new(seat.clone());
                self.seats.insert(seat, Arc::clone(&shared));
                shared
            }
        };
        self.journal.restore_seat_tombstone(index, seat, tombstone)
    }

    /// The state; `None` if the head row is missing.
    pub(crate) fn finish(mut self) -> Option<State> {
        self.records.tasks = self.tasks.finish();
        self.has_head
            .then(|| State::from_parts(self.records, self.journal))
    }
}

impl Records {
    /// The singleton fields, without the journal and those that only count entries.
    pub(crate) fn counters(&self) -> HeadRow {
        HeadRow {
            cluster: self.cluster.clone(),
            index: Index(0),
            time: self.time,
            term: 0,
            common_cursor: Index(0),
            cluster_version: self.cluster_version,
            last_task: self.last_task,
            last_agent: self.last_agent,
            last_workload: self.last_workload,
            last_member: self.last_member,
            forgotten: self.forgotten,
            capacity_version: self.capacity_version,
            loss_limit: self.loss_limit,
            losses_released: self.losses_released,
            rules: self.rules,
            audit_floor: self.audit_floor,
            drift_changed: None,
            floor: Index(0),
            seat_tombstone_floor: Index(0),
            event_floor: Index(0),
            events_of_entry: 0,
            epoch: self.epoch,
            last_volume: self.last_volume,
            notified_through: self.notified_through,
        }
    }
}

impl State {
    /// All singleton fields.
    pub(crate) fn head_row(&self) -> HeadRow {
        let (floor, seat_tombstone_floor, event_floor, events_of_entry) = self.journal.floors();
        HeadRow {
            index: self.index,
            term: self.term,
            common_cursor: self.common_cursor,
            drift_changed: self.changed_at(&RowKey::Drift),
            floor,
            seat_tombstone_floor,
            event_floor,
            events_of_entry,
            ..self.counters()
        }
    }
}
