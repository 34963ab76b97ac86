//! The change journal: when each row changed or was deleted, so that seats, sessions and watchers
//! get incremental updates.
//!
//! *Flow:* each change is appended to a ring. Each row also has the index of its last change, a
//! task in its own record, which identifies superseded items. A reader walks back from the newest
//! item to its cursor. *Guarantees:* "changed since" is either exact or reported as unavailable, in
//! which case the reader resyncs. Each ring has a size limit and a floor up to which history is
//! lost. A snapshot contains the tombstones and each row's change index, so a restored state knows
//! as much as the original. *Limits:* the floor of the change ring depends on when this member
//! started; the other floors depend only on the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::{OrdMap, Vector};
use kelson_model::event::Event;
use kelson_model::id::{AgentId, Index, TaskId, WorkloadId};
use kelson_model::object::ObjectKey;
use kelson_scheduler_api::SeatId;

use super::{Records, RowKey, State};

/// Maximum number of retained changes, or the number of tasks if that is higher.
const RETAINED_CHANGES: usize = 1 << 16;
/// Maximum number of tombstones retained for watchers.
const RETAINED_TOMBSTONES: usize = 100_000;
/// Maximum number of tombstones retained for seats.
const RETAINED_SEAT_TOMBSTONES: usize = 100_000;
/// Maximum number of retained seat changes.
const RETAINED_SEAT_CHANGES: usize = 1 << 16;

/// A deleted row that its seat may still know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SeatTombstone {
    /// A workload.
    Workload(WorkloadId),
    /// A task, and where it ran.
    Task(TaskId, AgentId),
}

/// The history of row changes.
#[derive(Debug, Clone, Default)]
pub(super) struct Journal {
    /// Changes of rows, oldest first. A row may be in it more than once.
    changes: Vector<(Index, RowKey)>,
    /// Changes up to this index have been compacted.
    floor: Index,
    /// Deleted rows, oldest first.
    tombstones: Vector<(Index, RowKey)>,
    /// Tombstones up to this index have been compacted.
    tombstone_floor: Index,
    /// Deleted workloads and tasks with their seats, oldest first.
    seat_tombstones: Vector<(Index, Arc<SeatId>, SeatTombstone)>,
    /// Seat tombstones up to this index have been compacted.
    seat_tombstone_floor: Index,
    /// Changes of seats, oldest first.
    seats: Vector<(Index, Arc<SeatId>)>,
    /// Seat changes up to this index have been compacted.
    seat_floor: Index,
    /// Some events up to this index have been evicted.
    event_floor: Index,
    /// The number of events of the newest entry.
    events_of_entry: u32,
    /// When each object changed last.
    objects: OrdMap<Arc<ObjectKey>, Index>,
    agents: OrdMap<AgentId, Index>,
    frameworks: OrdMap<Arc<ObjectKey>, Index>,
    sources: OrdMap<Arc<String>, Index>,
    drift: Option<Index>,
}

impl PartialEq for Journal {
    /// Compares the history of existing and deleted rows. The length of the change rings is local
    /// to each member and is ignored.
    fn eq(&self, other: &Self) -> bool {
        let known = |one: &Self| {
            (
                one.floors(),
                one.drift,
                one.tombstones.clone(),
                one.seat_tombstones.clone(),
            )
        };
        let rows = |one: &Self| {
            (
                one.objects.clone(),
                one.agents.clone(),
                one.frameworks.clone(),
                one.sources.clone(),
            )
        };
        known(self) == known(other) && rows(self) == rows(other)
    }
}

impl Journal {
    /// A journal without history, in which every row was changed by the newest entry.
    pub(super) fn beginning_at(records: &Records) -> Self {
        let index = records.index;
        let mut journal = Self::default();
        journal.set_floors(index, index, index, 0);
        for key in records.keys_except_tasks() {
            journal.set_changed(key, index);
        }
        journal
    }

    /// The floors of tombstones, seat tombstones and events, and the newest entry's event count.
    pub(super) fn floors(&self) -> (Index, Index, Index, u32) {
        (
            self.tombstone_floor,
            self.seat_tombstone_floor,
            self.event_floor,
            self.events_of_entry,
        )
    }

    /// Restores the floors from a snapshot; see [`Journal::floors`].
    pub(super) fn set_floors(
        &mut self,
        tombstone_floor: Index,
        seat_tombstone_floor: Index,
        event_floor: Index,
        events_of_entry: u32,
    ) {
        self.tombstone_floor = tombstone_floor;
        self.seat_tombstone_floor = seat_tombstone_floor;
        self.event_floor = event_floor;
        self.events_of_entry = events_of_entry;
    }

    /// Restores a row's change index. Tasks and events store their own.
    pub(super) fn set_changed(&mut self, key: RowKey, at: Index) {
        match key {
            RowKey::Object(key) => {
                self.objects.insert(key, at);
            }
            RowKey::Framework(key) => {
                self.frameworks.insert(key, at);
            }
            RowKey::Source(name) => {
                self.sources.insert(name, at);
            }
            RowKey::Agent(id) => {
                self.agents.insert(id, at);
            }
            RowKey::Drift => self.drift = Some(at),
            RowKey::Task(_) | RowKey::Event(..) => {}
        }
    }

    /// Restores the next tombstone. Returns `false` if it is out of order.
    pub(super) fn restore_tombstone(&mut self, at: Index, key: RowKey) -> bool {
        let is_in_order = self.tombstones.last().is_none_or(|(last, _)| *last <= at);
        self.tombstones.push_back((at, key));
        is_in_order
    }

    /// Restores the next seat tombstone. Returns `false` if it is out of order.
    pub(super) fn restore_seat_tombstone(
        &mut self,
        at: Index,
        seat: Arc<SeatId>,
        tombstone: SeatTombstone,
    ) -> bool {
        let is_in_order = self
            .seat_tombstones
            .last()
            .is_none_or(|(last, ..)| *last <= at);
        self.seat_tombstones.push_back((at, seat, tombstone));
        is_in_order
    }

    pub(super) fn begin_entry(&mut self) {
        self.events_of_entry = 0;
    }

    /// Appends a change of a row whose change index is stored elsewhere.
    pub(super) fn record_change(&mut self, at: Index, key: RowKey) {
        self.changes.push_back((at, key));
    }

    /// Records a change of an object.
    pub(super) fn touch_object(&mut self, at: Index, key: &ObjectKey) {
        if let Some(key) = touch_named(&mut self.objects, at, key) {
            self.record_change(at, RowKey::Object(key));
        }
    }

    pub(super) fn touch_framework(&mut self, at: Index, key: &ObjectKey) {
        if let Some(key) = touch_named(&mut self.frameworks, at, key) {
            self.record_change(at, RowKey::Framework(key));
        }
    }

    pub(super) fn touch_source(&mut self, at: Index, name: &String) {
        if let Some(name) = touch_named(&mut self.sources, at, name) {
            self.record_change(at, RowKey::Source(name));
        }
    }

    pub(super) fn touch_agent(&mut self, at: Index, id: AgentId) {
        if self.agents.insert(id, at) != Some(at) {
            self.record_change(at, RowKey::Agent(id));
        }
    }

    pub(super) fn touch_drift(&mut self, at: Index) {
        if self.drift != Some(at) {
            self.drift = Some(at);
            self.record_change(at, RowKey::Drift);
        }
    }

    /// Records a change of a seat.
    pub(super) fn touch_seat(&mut self, at: Index, seat: &SeatId) {
        if let Some((index, newest)) = self.seats.back()
            && **newest == *seat
        {
            if *index == at {
                return;
            }
            let seat = Arc::clone(newest);
            self.seats.push_back((at, seat));
        } else {
            self.seats.push_back((at, Arc::new(seat.clone())));
        }
        while self.seats.len() > RETAINED_SEAT_CHANGES {
            if let Some((index, _)) = self.seats.pop_front() {
                self.seat_floor = self.seat_floor.max(index);
            }
        }
    }

    /// Records the deletion of a row.
    pub(super) fn add_tombstone(&mut self, at: Index, key: RowKey) {
        match &key {
            RowKey::Object(key) => {
                self.objects.remove(key);
            }
            RowKey::Framework(key) => {
                self.frameworks.remove(key);
            }
            RowKey::Source(name) => {
                self.sources.remove(name);
            }
            RowKey::Agent(id) => {
                self.agents.remove(id);
            }
            RowKey::Task(_) | RowKey::Drift | RowKey::Event(..) => {}
        }
        self.tombstones.push_back((at, key));
        while self.tombstones.len() > RETAINED_TOMBSTONES {
            if let Some((index, _)) = self.tombstones.pop_front() {
                self.tombstone_floor = self.tombstone_floor.max(index);
            }
        }
    }

    /// Records the deletion of a row that its seat may still know.
    pub(super) fn add_seat_tombstone(
        &mut self,
        at: Index,
        seat: Arc<SeatId>,
        tombstone: SeatTombstone,
    ) {
        self.seat_tombstones.push_back((at, seat, tombstone));
        while self.seat_tombstones.len() > RETAINED_SEAT_TOMBSTONES {
            if let Some((index, ..)) = self.seat_tombstones.pop_front() {
                self.seat_tombstone_floor = self.seat_tombstone_floor.max(index);
            }
        }
    }

    /// Allocates the next event's position within the newest entry.
    pub(super) fn next_event(&mut self) -> u32 {
        let place = self.events_of_entry;
        self.events_of_entry += 1;
        place
    }

    /// Records the eviction of an event.
    pub(super) fn drop_event(&mut self, event: &Event) {
        self.event_floor = self.event_floor.max(event.index);
    }
}

/// Sets a row's change index. Returns its key unless this entry has already changed it.
fn touch_named<K: Ord + Clone + std::fmt::Debug>(
    rows: &mut OrdMap<Arc<K>, Index>,
    at: Index,
    key: &K,
) -> Option<Arc<K>> {
    match rows.get_key_value_mut(key) {
        Some((_, before)) if *before == at => None,
        Some((name, before)) => {
            *before = at;
            Some(Arc::clone(name))
        }
        None => {
            let name = Arc::new(key.clone());
            rows.insert(Arc::clone(&name), at);
            Some(name)
        }
    }
}

impl State {
    /// Evicts the oldest changes above the limit. Evicting a superseded change does not raise the
    /// floor.
    pub(super) fn trim_changes(&mut self) {
        let max = RETAINED_CHANGES.max(self.tasks.len());
        while self.journal.changes.len() > max {
            let Some((index, key)) = self.journal.changes.pop_front() else {
                break;
            };
            if self.changed_at(&key) == Some(index) {
                self.journal.floor = self.journal.floor.max(index);
            }
        }
    }

    /// The rows changed or deleted after `since`, oldest first; `None` if that history is
    /// compacted. The cost is proportional to the changes.
    pub fn changed_since(&self, since: Index) -> Option<Vec<RowKey>> {
        let journal = &self.journal;
        if since < journal.floor.max(journal.tombstone_floor) {
            return None;
        }
        let is_new = |(index, _): &&(Index, RowKey)| *index > since;
        let changed = journal.changes.iter().rev().take_while(is_new);
        let changed = changed.filter(|(index, key)| self.changed_at(key) == Some(*index));
        let mut gone: BTreeMap<&RowKey, Index> = BTreeMap::new();
        for (index, key) in journal.tombstones.iter().rev().take_while(is_new) {
            if self.changed_at(key).is_none() {
                gone.entry(key).or_insert(*index);
            }
        }
        let events = self.events.iter().rev();
        let events = events.take_while(|event| event.index > since);
        let mut found: Vec<(Index, RowKey)> = changed
            .cloned()
            .chain(gone.into_iter().map(|(key, index)| (index, key.clone())))
            .chain(events.map(|event| (event.index, event_key(event))))
            .collect();
        found.sort_unstable();
        Some(found.into_iter().map(|(_, key)| key).collect())
    }

    /// Like `changed_since`, but unordered, with duplicates and without events. It looks up no row,
    /// for callers that read each one anyway.
    pub fn touched_since(&self, since: Index) -> Option<impl Iterator<Item = &RowKey> + '_> {
        let journal = &self.journal;
        if since < journal.floor.max(journal.tombstone_floor) {
            return None;
        }
        let rings = [&journal.changes, &journal.tombstones];
        let noted = rings.into_iter().flat_map(move |ring| {
            let newest_first = ring.iter().rev();
            newest_first
                .take_while(move |(index, _)| *index > since)
                .map(|(_, key)| key)
        });
        Some(noted)
    }

    /// The tasks deleted after `since`, with the agents that may now forget them. `None` if that
    /// history is compacted, in which case agents get their full assignment.
    pub fn dropped_tasks_since(
        &self,
        since: Index,
    ) -> Option<impl Iterator<Item = (AgentId, TaskId)> + '_> {
        let dropped = self
            .seat_tombstones_since(since)?
            .filter_map(|(_, tombstone)| match tombstone {
                SeatTombstone::Task(task, agent) => Some((agent, task)),
                SeatTombstone::Workload(_) => None,
            })
            .filter(|(_, task)| !self.tasks.contains(*task));
        Some(dropped)
    }

    /// The rows deleted after `since`, with the seats that may know them; `None` if that history is
    /// compacted.
    pub fn seat_tombstones_since(
        &self,
        since: Index,
    ) -> Option<impl Iterator<Item = (&SeatId, SeatTombstone)> + '_> {
        if since < self.journal.seat_tombstone_floor {
            return None;
        }
        let seat_tombstones = self
            .journal
            .seat_tombstones
            .iter()
            .rev()
            .take_while(move |(index, ..)| *index > since)
            .map(|(_, seat, tombstone)| (&**seat, *tombstone));
        Some(seat_tombstones)
    }

    /// The seats changed after `since`, with duplicates; `None` if that history is compacted.
    pub fn seats_since(&self, since: Index) -> Option<impl Iterator<Item = &SeatId> + '_> {
        if since < self.journal.seat_floor {
            return None;
        }
        let seats = self.journal.seats.iter().rev();
        let seats = seats.take_while(move |(index, _)| *index > since);
        Some(seats.map(|(_, seat)| &**seat))
    }

    /// Whether all events after `since` are retained.
    pub fn retains_events_since(&self, since: Index) -> bool {
        since >= self.journal.event_floor
    }

    /// The entry that changed a row last; `None`: there is no such row.
    pub fn changed_at(&self, key: &RowKey) -> Option<Index> {
        let journal = &self.journal;
        match key {
            RowKey::Object(key) => journal.objects.get(&**key).copied(),
            RowKey::Task(id) => self.tasks.get(*id).map(|task| task.changed()),
            RowKey::Agent(id) => journal.agents.get(id).copied(),
            RowKey::Framework(key) => journal.frameworks.get(&**key).copied(),
            RowKey::Source(name) => journal.sources.get(&**name).copied(),
            RowKey::Drift => journal.drift,
            RowKey::Event(index, place) => {
                let event = self.event(Index(*index), *place);
                event.map(|event| event.index)
            }
        }
    }

    /// Deleted rows, oldest first.
    pub(crate) fn tombstones(&self) -> impl Iterator<Item = &(Index, RowKey)> + '_ {
        self.journal.tombstones.iter()
    }

    /// Deleted workloads and tasks with their seats, oldest first.
    pub fn seat_tombstones(
        &self,
    ) -> impl Iterator<Item = &(Index, Arc<SeatId>, SeatTombstone)> + '_ {
        self.journal.seat_tombstones.iter()
    }

    /// Rebuilds the change ring from each row's change index, back to the tombstone floor.
    pub(super) fn rebuild_changes(&mut self) {
        let floor = self.journal.tombstone_floor;
        let tasks = self.tasks.iter();
        let tasks = tasks.map(|task| (task.changed(), RowKey::Task(task.id())));
        let others = self.keys_except_tasks();
        let others = others.filter_map(|key| Some((self.changed_at(&key)?, key)));
        let mut changes: Vec<(Index, RowKey)> =
            tasks.chain(others).filter(|(at, _)| *at > floor).collect();
        changes.sort_unstable();
        self.journal.changes = changes.into_iter().collect();
        self.journal.seat_floor = self.index;
        self.trim_changes();
    }

    /// Describes the rows whose journal entries are missing, in the future or left over.
    pub(super) fn broken_journal(&self) -> Vec<String> {
        let journal = &self.journal;
        let mut broken = Vec::new();
        let floor = journal.floor.max(journal.tombstone_floor);
        let noted: BTreeSet<&(Index, RowKey)> = journal.changes.iter().collect();
        let tasks = self.tasks.ids().map(RowKey::Task);
        for key in self.keys_except_tasks().chain(tasks) {
            match self.changed_at(&key) {
                None if key == RowKey::Drift => {}
                None => broken.push(format!("{key:?} has never changed")),
                Some(at) if at > self.index => broken.push(format!("{key:?} changes later")),
                Some(at) if at > floor && !noted.contains(&(at, key.clone())) => {
                    broken.push(format!("{key:?} is not among the changes"));
                }
                Some(_) => {}
            }
        }
        let known = [
            (journal.objects.len(), self.objects.len(), "objects"),
            (journal.agents.len(), self.agents.len(), "agents"),
            (
                journal.frameworks.len(),
                self.frameworks.len(),
                "frameworks",
            ),
            (journal.sources.len(), self.sources.len(), "sources"),
        ];
        for (noted, there, what) in known {
            if noted != there {
                broken.push(format!("{noted} {what} are noted, and {there} there"));
            }
        }
        broken
    }
}

impl Records {
    /// The keys of all rows except tasks and events.
    fn keys_except_tasks(&self) -> impl Iterator<Item = RowKey> + '_ {
        let objects = self.objects.keys().cloned().map(Arc::new);
        let frameworks = self.frameworks.keys().cloned().map(Arc::new);
        let sources = self.sources.keys().cloned().map(Arc::new);
        (objects.map(RowKey::Object))
            .chain(self.agents.keys().copied().map(RowKey::Agent))
            .chain(frameworks.map(RowKey::Framework))
            .chain(sources.map(RowKey::Source))
            .chain([RowKey::Drift])
    }
}

/// The row key of an event.
pub(super) fn event_key(event: &Event) -> RowKey {
    RowKey::Event(event.index.0, event.place)
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use kelson_model::object::Namespace;
    use kelson_model::time::ClusterTime;

    use super::*;

    fn key(name: &str) -> ObjectKey {
        ObjectKey::new("Service", Namespace::default_namespace(), name)
    }

    fn seat(name: &str) -> SeatId {
        SeatId {
            framework: key(name),
            namespace: Namespace::default_namespace(),
        }
    }

    /// Two entries for each retained item.
    fn twice(kept: usize) -> (u64, Index) {
        let entries = u64::try_from(kept * 2).unwrap();
        (entries, Index(entries / 2))
    }

    #[test]
    fn seat_tombstones_are_complete_or_reported_as_compacted() {
        let mut state = State::default();
        let seat = Arc::new(seat("seat"));
        let (entries, oldest) = twice(RETAINED_SEAT_TOMBSTONES);
        for number in 1..=entries {
            state.begin_entry(Index(number), ClusterTime(0));
            let tombstone = SeatTombstone::Task(TaskId(number), AgentId(1));
            state.add_seat_tombstone(Arc::clone(&seat), tombstone);
        }
        assert_eq!(
            state.dropped_tasks_since(oldest).unwrap().count(),
            RETAINED_SEAT_TOMBSTONES
        );
        assert!(state.dropped_tasks_since(Index(oldest.0 - 1)).is_none());
    }

    #[test]
    fn tombstones_are_complete_or_reported_as_compacted() {
        let mut state = State::default();
        let (entries, oldest) = twice(RETAINED_TOMBSTONES);
        for number in 1..=entries {
            state.begin_entry(Index(number), ClusterTime(0));
            state.add_tombstone(RowKey::Task(TaskId(number)));
        }
        let gone = state.changed_since(oldest).unwrap();
        assert_eq!(gone.len(), RETAINED_TOMBSTONES);
        assert!(state.changed_since(Index(oldest.0 - 1)).is_none());
        assert_eq!(state.journal.tombstones.len(), RETAINED_TOMBSTONES);
    }

    #[test]
    fn evicting_superseded_changes_loses_no_history() {
        let mut state = State::default();
        let (entries, _) = twice(RETAINED_CHANGES);
        let still = key("still");
        for number in 1..=entries {
            state.begin_entry(Index(number), ClusterTime(0));
            let index = state.index;
            if number == 2 {
                state.journal.touch_object(index, &still);
            }
            state.journal.touch_object(index, &key("busy"));
        }
        state.begin_entry(Index(entries + 1), ClusterTime(0));
        assert!(state.journal.changes.len() <= RETAINED_CHANGES);
        // Only the change of the row that has not changed since is lost.
        assert!(state.changed_since(Index(1)).is_none());
        let busy = RowKey::Object(Arc::new(key("busy")));
        let busy = [busy];
        assert_eq!(state.changed_since(Index(2)).unwrap(), busy);
        assert_eq!(state.changed_since(Index(entries - 1)).unwrap(), busy);
        assert!(state.changed_since(Index(entries)).unwrap().is_empty());
    }

    #[test]
    fn seat_changes_are_available_until_compacted() {
        let mut state = State::default();
        let (entries, oldest) = twice(RETAINED_SEAT_CHANGES);
        let seats = [seat("one"), seat("two")];
        for (number, seat) in (1..=entries).zip(seats.iter().cycle()) {
            state.begin_entry(Index(number), ClusterTime(0));
            state.ensure_seat(seat);
            let record = state.seats.get(seat).unwrap();
            let record = crate::record::Seat::clone(record);
            state.put_seat(record);
        }
        let known = state.seats_since(oldest).unwrap().count();
        assert_eq!(known, RETAINED_SEAT_CHANGES);
        assert!(state.seats_since(Index(oldest.0 - 1)).is_none());
        assert_eq!(state.journal.seats.len(), RETAINED_SEAT_CHANGES);
    }

    #[test]
    fn without_history_every_row_counts_as_changed_by_the_newest_entry() {
        let mut state = State::default();
        state.begin_entry(Index(9), ClusterTime(0));
        state.put_source(kelson_model::source::SourceRecord {
            name: "s".to_owned(),
            ..Default::default()
        });
        let anew = State::from(Records::clone(&state));
        assert!(anew.changed_since(Index(8)).is_none());
        assert!(anew.changed_since(Index(9)).unwrap().is_empty());
        let source = RowKey::Source(Arc::new("s".to_owned()));
        assert_eq!(anew.changed_at(&source), Some(Index(9)));
    }
}
