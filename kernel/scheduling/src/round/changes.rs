//! Changes: sorts the rows that have changed since the last round by the seats that care.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, Index, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::task::TaskState;
use kelson_scheduler_api::SeatId;
use kelson_state::{Farewell, RowKey, State};

use super::memory::RoundMemory;
use crate::per_agent::per_agent_objects;
use crate::view::workload_row;

/// Sorts the rows that have changed since the last round by the seats that care. Gives the seats of
/// which nobody knows any more which of their rows have gone.
pub(super) fn collect_changes(state: &State, memory: &mut RoundMemory) -> Vec<SeatId> {
    let Some(since) = memory.scanned else {
        take_over(state, memory);
        return Vec::new();
    };
    let mut skipping = Vec::new();
    let mut note_seat = |seat: &SeatId| {
        memory.note_seat(state, seat);
        if skips_others(state, memory, seat) {
            memory.reset(seat);
            memory.news(seat).is_framework_new = true;
            skipping.push(seat.clone());
        }
    };
    match state.seats_since(since) {
        Some(seats) => seats.for_each(&mut note_seat),
        None => state.seats.keys().for_each(note_seat),
    }
    // Its last task has gone with it, and may have been the last on a drained agent.
    let mut has_workload_gone = false;
    let unsure = match state.farewells_since(since) {
        Some(farewells) => {
            for (seat, farewell) in farewells {
                memory.news(seat).gone.insert(farewell);
                if let Farewell::Workload(workload) = farewell {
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
                memory.news(seat);
            }
            seats
        }
    };
    let Some(keys) = state.noted_since(since) else {
        for key in state.objects.keys() {
            note_object(state, memory, key);
        }
        for task in state.tasks.iter() {
            memory.news(task.seat()).tasks.insert(task.id());
        }
        note_fleet(state, memory);
        return unsure;
    };
    let keys: Vec<&RowKey> = keys.collect();
    if keys.iter().any(|key| matches!(key, RowKey::Framework(_))) {
        note_owners(state, memory);
    }
    let is_fleet_new = || has_workload_gone || keys.iter().any(|key| is_about_fleet(state, key));
    if per_agent_objects(state).next().is_some() && is_fleet_new() {
        note_fleet(state, memory);
    }
    let mut tasks: BTreeMap<&SeatId, Vec<TaskId>> = BTreeMap::new();
    for key in keys {
        match key {
            RowKey::Object(object) => note_object(state, memory, object),
            RowKey::Task(id) => {
                if let Some(task) = state.tasks.get(*id) {
                    tasks.entry(task.seat()).or_default().push(*id);
                    if task.state() == TaskState::Finished {
                        memory.precedence.note_end(task, state.time);
                    }
                }
            }
            RowKey::Agent(id) => {
                for seat in seats_on(state, *id) {
                    memory.news(seat).agents.insert(*id);
                }
            }
            RowKey::Framework(framework) => {
                for seat in state.seats_of(framework) {
                    // There is nothing to show of it, and a turn all the same.
                    memory.news(&seat.id).is_framework_new = true;
                }
            }
            RowKey::Source(_) | RowKey::Drift | RowKey::Event(..) => {}
        }
    }
    for (seat, changed) in tasks {
        memory.news(seat).tasks.extend(changed);
    }
    unsure
}

/// Whether other workloads of a seat are skipped or isolated than before: its instance knows too
/// much, or too little.
fn skips_others(state: &State, memory: &mut RoundMemory, seat: &SeatId) -> bool {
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

/// Notes what the seats have not seen, as the state tells whoever remembers nothing: what has
/// changed behind the cursor of each and the one that all have in common. No seat has an instance
/// yet, so that none may remember what is gone.
fn take_over(state: &State, memory: &mut RoundMemory) {
    let mut least = state.index;
    for (id, seat) in &state.seats {
        let seen = seat.cursor.max(state.common_cursor);
        least = least.min(seen);
        memory.stir(id);
        let known = memory.seat(id);
        known.seen = seen;
        // It may have been kept from the turns that have heard what came after it.
        let call = seat.waiting_calls(state.time).next();
        known.hearing.begin_anew(call.is_some());
        if skips_others(state, memory, id) {
            memory.news(id);
        }
        let framework = RowKey::Framework(Arc::new(id.framework.clone()));
        if state.changed_at(&framework) > Some(seen) {
            memory.news(id).is_framework_new = true;
        }
        if state.farewells_since(seen).is_none() {
            // Something of it may have gone.
            memory.news(id);
        }
    }
    for (key, object) in &state.objects {
        let Some((seat, row)) = state.seat_of(key).zip(workload_row(state, object)) else {
            continue;
        };
        memory.seat(&seat).rows.insert(row.id, row);
        if object.row_changed == Index(0) || !memory.has_seen(&seat, object.row_changed) {
            memory.news(&seat).objects.insert(key.clone());
        }
    }
    // Most rows are older than any cursor.
    for task in state.tasks.iter().filter(|task| task.changed() > least) {
        if !memory.has_seen(task.seat(), task.changed()) {
            memory.news(task.seat()).tasks.insert(task.id());
        }
    }
    for id in state.agents.keys() {
        let changed = state.changed_at(&RowKey::Agent(*id));
        let Some(changed) = changed.filter(|changed| *changed > least) else {
            continue;
        };
        for seat in seats_on(state, *id) {
            if !memory.has_seen(seat, changed) {
                memory.news(seat).agents.insert(*id);
            }
        }
    }
    // Nobody knows which agents they have seen; a turn that says nothing writes no entry.
    note_fleet(state, memory);
    for (at, seat, farewell) in state.farewells().filter(|(at, ..)| *at > least) {
        if state.seats.contains_key(&**seat) && !memory.has_seen(seat, *at) {
            memory.news(seat).gone.insert(*farewell);
        }
    }
}

/// Whether a row that has changed may mean other agents for workloads that want a task on each.
fn is_about_fleet(state: &State, key: &RowKey) -> bool {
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

/// Notes the workloads that want a task on each agent.
fn note_fleet(state: &State, memory: &mut RoundMemory) {
    for key in per_agent_objects(state) {
        if let Some(seat) = state.seat_of(key) {
            memory.news(&seat).objects.insert(key.clone());
        }
    }
}

/// The seats that have tasks on an agent.
fn seats_on(state: &State, agent: AgentId) -> BTreeSet<&SeatId> {
    let tasks = state.tasks_on(agent).filter(|task| !task.is_forgotten());
    tasks.map(|task| task.seat()).collect()
}

/// Notes an object whose row looks different to its seat. What a scheduler does not see, its status
/// above all, is no news to it.
fn note_object(state: &State, memory: &mut RoundMemory, key: &ObjectKey) {
    let Some(object) = state.objects.get(key) else {
        return;
    };
    let Some(seat) = state.seat_of(key) else {
        return;
    };
    let known = memory.seat(&seat);
    if let Some(row) = workload_row(state, object) {
        if known.rows.get(&row.id) == Some(&row) {
            return;
        }
        known.rows.insert(row.id, row);
    }
    memory.news(&seat).objects.insert(key.clone());
}

/// Notes the workloads that have changed hands because a framework has changed.
fn note_owners(state: &State, memory: &mut RoundMemory) {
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
        note_object(state, memory, key);
    }
}
