//! Routes the rows changed since the last round to the affected seats.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::task::TaskState;
use kelson_scheduler_api::SeatId;
use kelson_state::{RowKey, SeatTombstone, State};

use super::memory::RoundMemory;
use super::standby::StandbyPoint;
use crate::per_agent::per_agent_objects;
use crate::view::workload_row;

/// Routes changed rows to their seats. Returns the seats whose instances are stale, for example
/// because their deletions are no longer known.
pub(super) fn collect_changes(state: &State, memory: &mut RoundMemory) -> Vec<SeatId> {
    let Some(since) = memory.scanned else {
        let standbys = std::mem::take(&mut memory.standbys).into_iter();
        let (valid, stale): (BTreeMap<_, _>, _) =
            standbys.partition(|(seat, point)| point.is_valid(state, seat));
        resume_from_cursors(state, memory, &valid);
        return stale.into_keys().collect();
    };
    let mut skipping = Vec::new();
    let mut note_seat = |seat: &SeatId| {
        memory.seat_changed(state, seat);
        if hidden_workloads_changed(state, memory, seat) {
            memory.reset(seat);
            memory.pending_changes(seat).is_framework_new = true;
            skipping.push(seat.clone());
        }
    };
    match state.seats_since(since) {
        Some(seats) => seats.for_each(&mut note_seat),
        None => state.seats.keys().for_each(note_seat),
    }
    // A deleted workload's last task may have been the last on a draining agent.
    let mut has_workload_gone = false;
    let stale = match state.seat_tombstones_since(since) {
        Some(tombstones) => {
            for (seat, tombstone) in tombstones {
                memory.pending_changes(seat).gone.insert(tombstone);
                if let SeatTombstone::Workload(workload) = tombstone {
                    memory.seat(seat).rows.remove(&workload);
                    has_workload_gone = true;
                }
            }
            skipping
        }
        None => {
            has_workload_gone = true;
            let seats: Vec<SeatId> = state.seats.keys().cloned().collect();
            for seat in &seats {
                memory.pending_changes(seat);
            }
            seats
        }
    };
    let Some(keys) = state.touched_since(since) else {
        for key in state.objects.keys() {
            mark_object(state, memory, key);
        }
        for task in state.tasks.iter() {
            memory.pending_changes(task.seat()).tasks.insert(task.id());
        }
        mark_per_agent_workloads(state, memory);
        return stale;
    };
    let keys: Vec<&RowKey> = keys.collect();
    if keys.iter().any(|key| matches!(key, RowKey::Framework(_))) {
        mark_reassigned_workloads(state, memory);
    }
    let is_fleet_new = || {
        has_workload_gone
            || keys
                .iter()
                .any(|key| affects_per_agent_workloads(state, key))
    };
    if per_agent_objects(state).next().is_some() && is_fleet_new() {
        mark_per_agent_workloads(state, memory);
    }
    let mut tasks: BTreeMap<&SeatId, Vec<TaskId>> = BTreeMap::new();
    for key in keys {
        match key {
            RowKey::Object(object) => mark_object(state, memory, object),
            RowKey::Task(id) => {
                if let Some(task) = state.tasks.get(*id) {
                    tasks.entry(task.seat()).or_default().push(*id);
                    if task.state() == TaskState::Finished {
                        memory.precedence.record_finished_task(task, state.time);
                    }
                }
            }
            RowKey::Agent(id) => {
                for seat in seats_on(state, *id) {
                    memory.pending_changes(seat).agents.insert(*id);
                }
            }
            RowKey::Framework(framework) => {
                for seat in state.seats_of(framework) {
                    // A framework has no row, but its change still causes a turn.
                    memory.pending_changes(&seat.id).is_framework_new = true;
                }
            }
            RowKey::Source(_) | RowKey::Drift | RowKey::Event(..) => {}
        }
    }
    for (seat, changed) in tasks {
        memory.pending_changes(seat).tasks.extend(changed);
    }
    stale
}

/// Whether a seat's skipped or isolated workloads changed, which makes its instance stale.
fn hidden_workloads_changed(state: &State, memory: &mut RoundMemory, seat: &SeatId) -> bool {
    let Some(record) = state.seats.get(seat) else {
        return false;
    };
    let (skipped, isolated) = (&record.skipped, &record.isolated);
    let known = memory.seats.get(seat);
    let is_same = known.map_or(skipped.is_empty() && isolated.is_empty(), |it| {
        it.skipped == *skipped && isolated.keys().eq(&it.isolated)
    });
    if !is_same {
        memory.seat(seat).skipped = skipped.clone();
        memory.seat(seat).isolated = isolated.keys().copied().collect();
    }
    !is_same
}

/// Initialises a new leader's memory with the changes after each seat's cursor and the common one.
/// A standby instance also gets those since it was restored. No other seat has an instance yet, so
/// none can remember deleted rows.
fn resume_from_cursors(
    state: &State,
    memory: &mut RoundMemory,
    standbys: &BTreeMap<SeatId, StandbyPoint>,
) {
    let mut oldest = state.index;
    for (id, seat) in &state.seats {
        let seen = seat.cursor.max(state.common_cursor);
        let seen = standbys.get(id).map_or(seen, |it| seen.min(it.cursor));
        oldest = oldest.min(seen);
        memory.mark_dirty(id);
        let known = memory.seat(id);
        known.seen = seen;
        // A call may have been withheld from turns that received later ones.
        let call = seat.pending_calls(state.time).next();
        known.delivery.reset(call.is_some());
        if hidden_workloads_changed(state, memory, id) {
            memory.pending_changes(id);
        }
        let framework = RowKey::Framework(Arc::new(id.framework.clone()));
        if state.changed_at(&framework) > Some(seen) {
            memory.pending_changes(id).is_framework_new = true;
        }
        if state.seat_tombstones_since(seen).is_none() {
            // Some of its rows may have been deleted.
            memory.pending_changes(id);
        }
    }
    for (key, object) in &state.objects {
        let Some((seat, row)) = state.seat_of(key).zip(workload_row(state, object)) else {
            continue;
        };
        memory.seat(&seat).rows.insert(row.id, row);
        if object.row_changed == Index(0) || !memory.has_seen(&seat, object.row_changed) {
            memory.pending_changes(&seat).objects.insert(key.clone());
        }
    }
    // Most rows are older than any cursor.
    for task in state.tasks.iter().filter(|task| task.changed() > oldest) {
        if !memory.has_seen(task.seat(), task.changed()) {
            memory.pending_changes(task.seat()).tasks.insert(task.id());
        }
    }
    for id in state.agents.keys() {
        let changed = state.changed_at(&RowKey::Agent(*id));
        let Some(changed) = changed.filter(|changed| *changed > oldest) else {
            continue;
        };
        for seat in seats_on(state, *id) {
            if !memory.has_seen(seat, changed) {
                memory.pending_changes(seat).agents.insert(*id);
            }
        }
    }
    // Which agents they have seen is unknown. A no-op turn costs no entry.
    mark_per_agent_workloads(state, memory);
    for (at, seat, tombstone) in state.seat_tombstones().filter(|(at, ..)| *at > oldest) {
        if state.seats.contains_key(&**seat) && !memory.has_seen(seat, *at) {
            memory.pending_changes(seat).gone.insert(*tombstone);
        }
    }
}

/// Whether a changed row may change the eligible agents of per-agent workloads.
fn affects_per_agent_workloads(state: &State, key: &RowKey) -> bool {
    match key {
        RowKey::Agent(_) => true,
        RowKey::Task(id) => state.tasks.get(*id).is_some_and(|task| {
            let agent = || state.agents.get(&task.agent());
            task.state().is_terminal() && agent().is_some_and(|agent| agent.drain.is_some())
        }),
        RowKey::Object(_)
        | RowKey::Framework(_)
        | RowKey::Source(_)
        | RowKey::Drift
        | RowKey::Event(..) => false,
    }
}

/// Marks all per-agent workloads changed.
fn mark_per_agent_workloads(state: &State, memory: &mut RoundMemory) {
    for key in per_agent_objects(state) {
        if let Some(seat) = state.seat_of(key) {
            memory.pending_changes(&seat).objects.insert(key.clone());
        }
    }
}

/// The seats that have tasks on an agent.
fn seats_on(state: &State, agent: AgentId) -> BTreeSet<&SeatId> {
    let tasks = state.tasks_on(agent).filter(|task| !task.is_forgotten());
    tasks.map(|task| task.seat()).collect()
}

/// Marks an object changed if its scheduler row differs. Changes that a scheduler cannot see,
/// notably the status, are ignored.
fn mark_object(state: &State, memory: &mut RoundMemory, key: &ObjectKey) {
    let Some(object) = state.objects.get(key) else {
        return;
    };
    let Some(seat) = state.seat_of(key) else {
        return;
    };
    // An autoscaled count is not a column of the row.
    let is_scaled =
        Some(object.row_changed) > memory.scanned && state.autoscaled_count(key).is_some();
    let known = memory.seat(&seat);
    if let Some(row) = workload_row(state, object) {
        if !is_scaled && known.rows.get(&row.id) == Some(&row) {
            return;
        }
        known.rows.insert(row.id, row);
    }
    memory.pending_changes(&seat).objects.insert(key.clone());
}

/// Marks the workloads that moved to another seat because a framework changed.
fn mark_reassigned_workloads(state: &State, memory: &mut RoundMemory) {
    for (seat, known) in &mut memory.seats {
        known.rows.retain(|workload, _| {
            let object = state.object_of(*workload);
            object
                .and_then(|object| state.seat_of(&object.key))
                .as_ref()
                == Some(seat)
        });
    }
    for key in state.objects.keys() {
        mark_object(state, memory, key);
    }
}
