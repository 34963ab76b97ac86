//! Checks the liveness invariant of rounds: no seat is overlooked.

use std::collections::BTreeMap;
use std::sync::Arc;

use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::record::Seat;

use super::eligibility::TurnEligibility;
use super::memory::{RoundMemory, SeatMemory};
use super::{Round, compute_offers};
use crate::view::workload_row;

/// Describes the seats that the round just planned has overlooked: they have unseen changes,
/// placeable demand or a due wake-up, but neither get a turn nor wait for a scheduled round.
///
/// It checks the state independently of the round's reasoning. Tests call it after every round.
pub fn overlooked_seats(
    state: &State,
    memory: &RoundMemory,
    round: &Round,
    now: ClusterTime,
) -> Vec<String> {
    let mut overlooked = Vec::new();
    let unknown = SeatMemory::default();
    // Held capacity that was just released goes to the next round, which is due immediately. So is
    // the round after a turn for which capacity is set aside.
    let is_next_due =
        round.wake_at.is_some_and(|at| at <= now) || memory.capacities.has_set_aside();
    for (id, seat) in &state.seats {
        let known = memory.seats.get(id).unwrap_or(&unknown);
        let deferred = memory.demand_grace.turns_deferred_until(id, now);
        let due = match memory.eligibility(state, id, now) {
            TurnEligibility::NoComponent
            | TurnEligibility::Loading
            | TurnEligibility::InFlight { .. } => continue,
            TurnEligibility::Paused { until }
            | TurnEligibility::Slowed { until }
            | TurnEligibility::RateLimited { until } => Some(until),
            TurnEligibility::Due(_) if deferred.is_some() => deferred,
            TurnEligibility::Due(_) | TurnEligibility::Idle { .. } => {
                let unmet = unmet(state, memory, id, seat).filter(|_| !is_next_due);
                let grace = memory.demand_grace.until(id, now);
                let grace = grace.filter(|_| unmet.is_some());
                let reasons = [
                    unseen(state, id, known),
                    lost_wake_up(state, seat, known, now),
                    undelivered(seat, known, now),
                    unmet.filter(|_| grace.is_none()),
                ];
                let reasons = reasons.into_iter().flatten();
                overlooked.extend(reasons.map(|reason| format!("{id} gets no turn: {reason}")));
                let is_open = known.woken != Some(seat.turn_no);
                let wakes_at = state.wakes_at(seat).filter(|_| is_open);
                let wakes_at = wakes_at.filter(|at| *at > now);
                wakes_at.into_iter().chain(grace).min()
            }
        };
        if let Some(due) = due
            && round.wake_at.is_none_or(|at| at > due)
        {
            overlooked.push(format!(
                "{id} waits until {due:?}, and the next round is due at {:?}",
                round.wake_at
            ));
        }
    }
    overlooked
}

/// A row of the seat that has changed since its last turn.
fn unseen(state: &State, id: &SeatId, known: &SeatMemory) -> Option<String> {
    let object = state.objects.values().find(|object| {
        let row = workload_row(state, object);
        row.is_some_and(|row| known.rows.get(&row.id) != Some(&row))
            && state.seat_of(&object.key).as_ref() == Some(id)
    });
    if let Some(object) = object {
        return Some(format!("it has not seen how {} is now", object.key));
    }
    let task = state
        .tasks
        .iter()
        .find(|task| task.seat() == id && task.changed() > known.seen);
    task.map(|task| format!("it has not seen how {} is now", task.id()))
}

/// A requested wake-up that will never fire.
fn lost_wake_up(
    state: &State,
    seat: &Seat,
    known: &SeatMemory,
    now: ClusterTime,
) -> Option<String> {
    let wakes_at = state.wakes_at(seat);
    let is_answered = known.woken == Some(seat.turn_no);
    let is_overdue = wakes_at.is_some_and(|at| at <= now) && !is_answered;
    let is_lost = known.requested_wake.is_some() && (wakes_at.is_none() || is_answered);
    (is_overdue || is_lost).then(|| {
        format!(
            "it asked to be woken at {:?}; the state says {wakes_at:?}",
            known.requested_wake
        )
    })
}

/// A call or message that could be delivered.
fn undelivered(seat: &Seat, known: &SeatMemory, now: ClusterTime) -> Option<String> {
    let is_undelivered = known.delivery.has_deliverable(seat) && !known.delivery.is_suspended(now);
    is_undelivered.then(|| "it has not heard what is said to it".to_owned())
}

/// Demand that fits but was not offered.
fn unmet(state: &State, memory: &RoundMemory, id: &SeatId, seat: &Seat) -> Option<String> {
    if seat.demand.is_empty() {
        return None;
    }
    let alone = BTreeMap::from([(id.clone(), Arc::clone(&seat.demand))]);
    let (mut capacities, mut precedence) = (memory.capacities.clone(), memory.precedence.clone());
    let mut progress = memory.progress.clone();
    let offers = compute_offers(
        state,
        memory,
        &mut capacities,
        &mut precedence,
        &mut progress,
        &alone,
    );
    let offer = offers.values().flatten().next()?;
    Some(format!(
        "{} has room for its demand {}",
        offer.0.agent, offer.0.key
    ))
}
