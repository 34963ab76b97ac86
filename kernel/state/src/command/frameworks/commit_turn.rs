//! Commits a scheduler turn. This is the only way for a scheduler's output to take effect.
//!
//! *Guarantees:* a turn that is not the next of its seat, or comes from another component or an
//! older term, is aborted and changes nothing. Each group other than 0 is atomic. No agent is
//! oversubscribed, and every launch gets a new task ID.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::feature::Feature;
use kelson_model::id::{Digest, Index, TaskId};
use kelson_model::object::RolloutState;
use kelson_model::quantity::Millis;
use kelson_model::time::{ClusterTime, WallTime};
use kelson_scheduler_api::demand::demand_after;
use kelson_scheduler_api::refusal::{OpRejection, RefusalCode, RefusalDetails, RefusedOp};
use kelson_scheduler_api::{
    Demand, MAX_KEY_BYTES, MAX_REFUSALS, Op, Operation, RefusalRow, SeatId, StateWrite,
};
use serde::Deserialize;

use super::call_framework;
use crate::compat;
use crate::context::Context;
use crate::lifecycle::rollback::complete_automatic_rollback;
use crate::lifecycle::{Launch, TaskMilestone, emit_task_events, forget, launch, order_stop};
use crate::object::{Object, Quarantine, Status};
use crate::record::{Seat, SubsetRecord};
use crate::reply::Reply;
use crate::state::State;

/// Minimum delay of a wake-up that a scheduler requests.
const MIN_WAKE_DELAY: Millis = Millis(10);

/// Commits a turn.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommitTurn {
    /// The seat that ran it.
    pub seat: SeatId,
    /// One more than the last committed turn.
    pub turn_no: u64,
    /// The component that ran it.
    pub component: Digest,
    /// The index up to which it had seen changes.
    pub cursor: Index,
    /// The index up to which every seat has seen changes once this turn is committed.
    #[serde(default)]
    pub common_cursor: Index,
    /// The requested operations.
    pub operations: Vec<Operation>,
    /// Writes to the seat's key-value state.
    pub writes: Vec<StateWrite>,
    /// The complete new demand; `None` leaves it unchanged.
    pub demand: Option<Vec<Demand>>,
    /// Demand rows to replace, remove (`count` 0) or add, applied after `demand`.
    #[serde(default)]
    pub demand_changes: Vec<Demand>,
    /// The latest time for the next turn.
    pub wake_at: Option<ClusterTime>,
    /// Like `wake_at`, in wall time.
    #[serde(skip)]
    pub wake_at_wall: Option<WallTime>,
    /// The index up to which calls and messages were delivered to it; 0 if unchanged.
    #[serde(default)]
    pub heard: Index,
}

pub(crate) fn apply(state: &mut State, context: &Context, command: &CommitTurn) -> Reply {
    let abort = |reason: &str| Reply::Void {
        reason: reason.to_owned(),
    };
    if context.term < state.term {
        return abort("a newer leader has taken over");
    }
    let Some(seat) = state.seats.get(&command.seat) else {
        return abort("the seat no longer exists");
    };
    if command.turn_no != seat.turn_no + 1 {
        return abort("it is not the next turn of its seat");
    }
    let component = state
        .frameworks
        .get(&command.seat.framework)
        .and_then(|framework| framework.component.as_ref());
    if component != Some(&command.component) {
        return abort("another component is now active");
    }
    if let Err(fault) = state.check_against_dry_run(&command.seat, &command.operations) {
        return abort(&fault.to_string());
    }
    let size_limit = state.state_limit(seat);
    let is_send = |it: &Operation| matches!(it.op, Op::Send { .. });
    let sends = command.operations.iter().any(is_send);
    let message_limit = if sends {
        state.message_usage(seat).limit()
    } else {
        0
    };
    state.set_term(context.term);
    state.raise_common_cursor(command.common_cursor);
    let mut refusals = Vec::new();
    let mut launched = Vec::new();
    let mut has_changed = false;
    for (group, (operations, writes)) in by_group(command) {
        // A single rejected operation changes nothing, so it needs no rollback.
        let is_atomic = group != 0 && operations.len() + writes.len() > 1;
        let before = is_atomic.then(|| state.clone());
        let (refused_before, launched_before) = (refusals.len(), launched.len());
        let mut changes = false;
        for operation in operations {
            let (seat, op) = (&command.seat, &operation.op);
            match apply_operation(state, context, seat, op, message_limit, &mut launched) {
                // A note for users does not count as a change.
                Ok(_) => changes |= !matches!(operation.op, Op::Note { .. }),
                Err(objection) => refusals.push(objection.refuse(group, &operation.op)),
            }
        }
        for write in writes {
            match write_pair(state, &command.seat, write, size_limit) {
                Ok(_) => changes = true,
                Err(objection) => refusals.push(objection.row(group, RefusedOp::Write)),
            }
        }
        if let Some(before) = before.filter(|_| refusals.len() > refused_before) {
            *state = before;
            launched.truncate(launched_before);
            continue;
        }
        has_changed |= changes;
    }
    emit_task_events(state, context, TaskMilestone::Launched, &launched);
    // After the turn's other operations, which refer to the quarantined generation.
    for operation in &command.operations {
        if let Op::Quarantine { workload, .. } = &operation.op
            && state.own_object(&command.seat, *workload).is_ok()
        {
            complete_automatic_rollback(state, context, *workload);
        }
    }
    let Some(seat) = state.seats.get(&command.seat) else {
        return abort("the seat no longer exists");
    };
    let mut seat = Seat::clone(seat);
    seat.turn_no = command.turn_no;
    seat.cursor = command.cursor;
    seat.said_at = state.index;
    seat.mark_delivered(command.heard);
    // Keeps a scheduler that always requests an immediate turn from flooding the log.
    let earliest = context.now.after(MIN_WAKE_DELAY);
    seat.wake_at = command.wake_at.map(|at| at.max(earliest));
    let earliest = state.wall_at(earliest);
    seat.wake_at_wall = command.wake_at_wall.map(|at| at.max(earliest));
    match demand_after(
        &seat.demand,
        command.demand.as_deref(),
        &command.demand_changes,
    ) {
        Ok(None) => {}
        Ok(Some(demand)) => {
            seat.demand = Arc::new(demand);
            seat.demand_version += 1;
            has_changed = true;
        }
        Err(reason) => {
            let objection = RefusalCode::Beyond.because(reason);
            refusals.push(objection.row(0, RefusedOp::Demand));
        }
    }
    let mut refusals = truncate_refusals(refusals);
    compat::restrict_refusals(state.cluster_version, &mut refusals);
    // The reply to the proposer omits the details.
    let mut summaries = refusals.clone();
    for row in &mut summaries {
        row.details = RefusalDetails::default();
    }
    seat.refusals = Arc::new(refusals);
    state.put_seat(seat);
    Reply::Counted {
        refusals: summaries,
        has_changed,
    }
}

/// The first refusals, and a row that counts the rest.
fn truncate_refusals(mut refusals: Vec<RefusalRow>) -> Vec<RefusalRow> {
    let more = refusals.len().saturating_sub(MAX_REFUSALS);
    if more > 0 {
        refusals.truncate(MAX_REFUSALS);
        let rest = RefusalCode::Other.because(format!("{more} more were refused"));
        refusals.push(rest.row(0, RefusedOp::Several));
    }
    refusals
}

/// The operations and writes of each group, in order. A turn may have as many groups as operations.
fn by_group(command: &CommitTurn) -> BTreeMap<u32, (Vec<&Operation>, Vec<&StateWrite>)> {
    let mut groups: BTreeMap<u32, (Vec<&Operation>, Vec<&StateWrite>)> = BTreeMap::new();
    for operation in &command.operations {
        let (operations, _) = groups.entry(operation.group).or_default();
        operations.push(operation);
    }
    for write in &command.writes {
        let (_, writes) = groups.entry(write.group).or_default();
        writes.push(write);
    }
    groups
}

/// Applies one operation. A task that it launches is added to `launched`, for events.
fn apply_operation(
    state: &mut State,
    context: &Context,
    seat: &SeatId,
    op: &Op,
    message_limit: u64,
    launched: &mut Vec<TaskId>,
) -> Result<(), OpRejection> {
    match op {
        Op::Launch {
            workload,
            generation,
            template,
            slot,
            agent,
            environment,
            resources,
        } => {
            let wanted = Launch {
                workload: *workload,
                generation: *generation,
                template: *template,
                slot: *slot,
                agent: *agent,
                environment,
                resources,
            };
            launched.extend(launch(state, context, seat, wanted)?);
            Ok(())
        }
        Op::Kill { task, reason } => {
            let known = state
                .tasks
                .get(*task)
                .filter(|known| known.seat() == seat)
                .ok_or_else(|| RefusalCode::Unknown.because("no task of this seat"))?;
            if !known.state().is_terminal() {
                order_stop(state, context, *task, *reason);
            }
            Ok(())
        }
        Op::Forget { task } => {
            let known = state
                .tasks
                .get(*task)
                .filter(|known| known.seat() == seat)
                .ok_or_else(|| RefusalCode::Unknown.because("no task of this seat"))?;
            if !known.state().is_terminal() {
                return Err(RefusalCode::Other.because("the task has not ended"));
            }
            let known = known.draft();
            forget(state, known);
            Ok(())
        }
        // The scheduler could only report that the specification is missing.
        Op::SetStatus { workload, .. } if state.is_isolated(seat, *workload) => Ok(()),
        Op::SetStatus {
            workload,
            generation,
            health,
            rollout,
            reason,
            message,
        } => {
            let mut object = Object::clone(state.own_object(seat, *workload)?);
            let status = Status {
                generation: *generation,
                health: *health,
                rollout: *rollout,
                reason: reason.clone(),
                message: message.clone(),
            };
            if object.status != status {
                let summary = format!("{} is {health}: {message}", object.key);
                if object.status.rollout != *rollout || object.status.generation != *generation {
                    let name = match rollout {
                        RolloutState::Progressing => "RolloutProgressing",
                        RolloutState::Complete => "RolloutComplete",
                        RolloutState::RolledBack => "RolledBack",
                        RolloutState::Paused => "RolloutPaused",
                    };
                    state.push_event(context.event(name, Some(&object.key), summary));
                }
                object.status = status;
                state.put_object(object);
            }
            Ok(())
        }
        Op::SetGoodGeneration {
            workload,
            generation,
        } => {
            let mut object = Object::clone(state.own_object(seat, *workload)?);
            if object.generation_of(*generation).is_none() {
                return Err(RefusalCode::Unknown.because("the generation is not known"));
            }
            if object.good_generation != *generation {
                object.set_good_generation(*generation);
                state.put_object(object);
            }
            Ok(())
        }
        Op::Quarantine {
            workload,
            generation,
            reason,
        } => {
            let mut object = Object::clone(state.own_object(seat, *workload)?);
            let known = object
                .generation_of(*generation)
                .ok_or_else(|| RefusalCode::Unknown.because("the generation is not known"))?;
            let spec = known.spec.digest();
            // The specification may come from a manual edit, and then has no digest as written in
            // git.
            let written = object
                .written
                .clone()
                .filter(|_| object.desired.as_ref() == Some(&spec));
            object.set_quarantine(Quarantine {
                generation: *generation,
                spec,
                written,
                reason: reason.clone(),
            });
            let message = format!(
                "{} generation {generation} is not retried until git has a new release: {reason}",
                object.key
            );
            state.push_event(context.event("Quarantined", Some(&object.key), message));
            state.put_object(object);
            Ok(())
        }
        Op::Note { workload, text } => {
            let object = state.own_object(seat, *workload)?;
            let note = context.event("Note", Some(&object.key), text.clone());
            state.push_event(note);
            Ok(())
        }
        Op::Reply { call, answer } => call_framework::answer(state, context, seat, *call, answer),
        Op::Send { task, body } => state.send_to_task(seat, *task, body, message_limit),
    }
}

/// The size that a pair counts towards a seat's limit, given its value's length.
pub(crate) fn pair_size(key: &str, value: usize) -> u64 {
    u64::try_from(key.len() + value).unwrap_or(u64::MAX)
}

fn write_pair(
    state: &mut State,
    seat: &SeatId,
    write: &StateWrite,
    limit: u64,
) -> Result<(), OpRejection> {
    if !(1..=MAX_KEY_BYTES).contains(&write.key.len()) {
        let reason = format!("a key must be 1 to {MAX_KEY_BYTES} bytes");
        return Err(RefusalCode::Beyond.because(reason));
    }
    if let Some(workload) = SubsetRecord::workload_of(&write.key)
        && state.has(Feature::Services)
    {
        if let Some(value) = &write.value {
            SubsetRecord::parse(value, state.cluster_version)
                .map_err(|reason| RefusalCode::Beyond.because(reason))?;
        }
        if let Ok(object) = state.own_object(seat, workload).cloned() {
            state.touch_service(&object.key);
        }
    }
    let seat = state.seats.get(seat);
    let gone = || RefusalCode::Unknown.because("the seat no longer exists");
    let mut seat = Seat::clone(seat.ok_or_else(gone)?);
    let before = seat
        .pairs
        .get(&write.key)
        .map_or(0, |value| pair_size(&write.key, value.len()));
    let after = write
        .value
        .as_ref()
        .map_or(0, |value| pair_size(&write.key, value.len()));
    let total = seat.pairs_size.saturating_sub(before).saturating_add(after);
    let shrinks = after <= before && state.has(Feature::ShrinkingSeatState);
    if total > limit && !shrinks {
        let reason = format!("the seat's state would be {total} bytes; the limit is {limit}");
        return Err(RefusalCode::Beyond.because(reason));
    }
    seat.pairs_size = total;
    match &write.value {
        Some(value) => seat
            .pairs
            .insert(write.key.clone(), value.as_slice().into()),
        None => seat.pairs.remove(&write.key),
    };
    state.put_seat(seat);
    Ok(())
}
