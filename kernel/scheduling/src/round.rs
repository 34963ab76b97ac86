//! Plans rounds: which seats get a turn now, with which changes and offers.
//!
//! *Flow:* the leader calls `plan_round` after every change, finished turn and wake-up. Each
//! planned turn runs in its sandbox, and its outcome is then proposed.
//!
//! *Guarantees:*
//! - A seat with unseen changes, demand with new capacity, or a due wake-up gets a turn.
//! - A seat with a turn in flight is skipped. Its offers stay reserved, as does its share of the
//!   free capacity.
//! - An idle round plans nothing, and its cost is proportional to the changes.
//! - A new leader resumes from the stored cursors. An up-to-date seat gets no turn unless it has
//!   per-agent workloads or a pending call.
//!
//! *Assumes:* one leader, which passes the same memory to every call and reports each turn's result
//! to it once.
//!
//! *Limits:*
//! - Demand above a fair part of the free capacity gets no offers while other seats process new or
//!   changed workloads. If that takes long, its seat gets no turn (`demand_grace.rs`).
//! - A no-op turn writes no entry, so no cursor moves until any seat's next committed turn advances
//!   the common one. A new leader redelivers the changes in between.
//! - A seat whose turns abort, or whose component is loading, holds the common cursor back. The
//!   others then use their own.

mod changes;
mod declined;
mod declined_snapshot;
mod delivery;
mod demand_grace;
mod eligibility;
mod failures;
mod invariant;
mod memory;
mod rate_limit;
mod refused;
mod stall;
mod standby;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_model::id::{AgentId, Digest, Index, TaskId};
use kelson_model::resources::Resources;
use kelson_model::template::TaskTemplate;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::demand::demand_after;
use kelson_scheduler_api::{CallRow, Demand, Offer, SeatId, SeatRows, TurnOutcome, TurnRequest};
use kelson_state::State;
use kelson_state::command::{Command, CommitTurn};
use kelson_state::record::{Call, Seat};

use self::changes::collect_changes;
use self::declined::Declined;
use self::delivery::TurnDelivery;
use self::memory::AllocationVersion;
use crate::allocator::{
    CapacityIndex, Declines, DemandCursors, Offers, Precedence, allocate_offers, remaining_demand,
};
use crate::fairness::FairShareQueue;
use crate::view::{Changes, StateView, rows_of};

pub use self::eligibility::{TurnEligibility, TurnReasons};
pub use self::invariant::overlooked_seats;
pub use self::memory::{RoundMemory, SeatBackoff};
pub(crate) use self::stall::{changes_state, is_stalled};
pub use self::standby::{StandbyPoint, plan_standby};

/// One turn to run.
#[derive(Clone)]
pub struct PlannedTurn {
    /// Everything that the turn is a function of.
    pub request: TurnRequest,
    /// The index up to which it sees changes.
    pub cursor: Index,
    /// The changed rows, to be redelivered if the turn is not committed.
    changes: Changes,
    /// The version of the demand that its offers answer.
    demand_version: u64,
    /// The capacity version of each offered agent.
    capacity_versions: BTreeMap<AgentId, u64>,
    /// The newest task when it was planned.
    last_task: TaskId,
    /// The entry up to which it receives calls and messages; 0 if there are no new ones.
    delivered_until: Index,
    delivery: TurnDelivery,
    /// The view in `request`.
    pub(crate) view: Arc<StateView>,
}

/// One round.
#[derive(Clone, Default)]
pub struct Round {
    /// In fair-share order, in which they are started.
    pub turns: Vec<PlannedTurn>,
    /// Seats whose instances may remember deleted rows. They are dropped before these turns and
    /// restored from all rows.
    pub stale_instances: Vec<SeatId>,
    /// When the next round is due even if nothing changes.
    pub wake_at: Option<ClusterTime>,
}

impl PlannedTurn {
    /// The command that commits this turn and advances the common cursor.
    pub fn commit(&self, outcome: TurnOutcome, memory: &RoundMemory) -> Command {
        Command::CommitTurn(CommitTurn {
            seat: self.request.seat.clone(),
            turn_no: self.request.turn_no,
            component: self.request.component.clone(),
            cursor: self.cursor,
            common_cursor: memory.common_cursor(self),
            operations: outcome.operations,
            writes: outcome.writes,
            demand: outcome.demand,
            demand_changes: outcome.demand_changes,
            wake_at: outcome.wake_at,
            wake_at_wall: outcome.wake_at_wall,
            // Its reaction to the messages may be in the truncated part.
            heard: if outcome.is_full {
                Index(0)
            } else {
                self.delivered_until
            },
        })
    }
}

/// Plans the next round. `now` is cluster time; the state's own time may lag behind it.
pub fn plan_round(state: &State, memory: &mut RoundMemory, now: ClusterTime) -> Round {
    let stale_instances = collect_changes(state, memory);
    memory.scanned = Some(state.index);
    memory.forget_gone(state);
    memory.renew_precedence(state, now);
    let mut due: BTreeSet<SeatId> = BTreeSet::new();
    let mut own: BTreeSet<SeatId> = BTreeSet::new();
    let mut wanting: BTreeMap<SeatId, Arc<Vec<Demand>>> = BTreeMap::new();
    let mut ready: Vec<(&Seat, TurnReasons)> = Vec::new();
    for id in memory.take_dirty(state, now) {
        let Some(seat) = state.seats.get(&id) else {
            continue;
        };
        #[cfg(test)]
        steps::count();
        let is_refused = !seat.refusals.is_empty();
        if is_refused
            || memory
                .seats
                .get(&id)
                .is_some_and(|known| known.refused.is_some())
        {
            memory.seat(&id).record_refusals(seat, now);
        }
        let wants = !seat.demand.is_empty();
        let reasons = match memory.eligibility(state, &id, now) {
            TurnEligibility::NoComponent => {
                memory.set_alarm(&id, None, wants);
                memory.exclude_from_common_cursor(&id);
                continue;
            }
            TurnEligibility::InFlight { .. } => {
                memory.set_alarm(&id, None, wants);
                continue;
            }
            TurnEligibility::Loading => {
                memory.set_alarm(&id, None, wants);
                memory.await_component(id);
                continue;
            }
            TurnEligibility::Paused { until }
            | TurnEligibility::Slowed { until }
            | TurnEligibility::RateLimited { until } => {
                memory.set_alarm(&id, Some(until), wants);
                continue;
            }
            TurnEligibility::Idle { until } => {
                memory.set_alarm(&id, until, wants);
                continue;
            }
            TurnEligibility::Due(reasons) => reasons,
        };
        ready.push((seat, reasons));
    }
    let demanding = ready.iter().filter(|(_, reasons)| reasons.demand);
    let demanding = demanding.map(|(seat, _)| *seat);
    let waiting = memory
        .demand_grace
        .waiting(state, demanding, &memory.held.all, now);
    for (seat, mut reasons) in ready {
        let (id, wants) = (seat.id.clone(), !seat.demand.is_empty());
        if waiting.contains(&id) {
            reasons.demand = false;
            memory.seat(&id).allocated_at = None;
            if memory.demand_grace.turns_deferred_until(&id, now).is_some() {
                memory.set_alarm(&id, None, wants);
                continue;
            }
            // This turn is not charged, or the seat might be rate-limited just when the wait ends.
            reasons.is_external |=
                reasons.is_certain() && memory.demand_grace.begin_waiting_turn(&id, now);
        }
        let times_left = memory.release_count;
        let known = memory.seat(&id);
        if reasons.wake {
            known.woken = Some(seat.turn_no);
            known.declined = Declined::default();
        }
        if reasons.demand {
            known.allocated_at = Some(AllocationVersion {
                capacity_version: state.capacity_version,
                release_count: times_left,
                demand: seat.demand_version,
            });
            wanting.insert(id.clone(), seat.demand.clone());
        }
        let refused = known.refused.as_ref().map(|refused| refused.at);
        let delivery = known.delivery.pauses().map(|pause| pause.until);
        let delivery = delivery.filter(|at| *at > now).min();
        let moments = state
            .wakes_at(seat)
            .into_iter()
            .chain(refused)
            .chain(delivery);
        let moments = moments.chain(memory.demand_grace.next_part(&id, now));
        memory.set_alarm(&id, moments.filter(|at| *at > now).min(), wants);
        if reasons.is_certain() {
            due.insert(id.clone());
        }
        if !reasons.is_external {
            own.insert(id);
        }
    }
    let mut rooms = std::mem::take(&mut memory.capacities);
    let mut precedence = std::mem::take(&mut memory.precedence);
    let mut progress = std::mem::take(&mut memory.progress);
    let mut offers = compute_offers(
        state,
        memory,
        &mut rooms,
        &mut precedence,
        &mut progress,
        &wanting,
    );
    memory.capacities = rooms;
    memory.precedence = precedence;
    memory.progress = progress;
    wanting
        .keys()
        .for_each(|seat| memory.schedule_next_part(seat, now));
    due.extend(offers.keys().cloned());
    let order = FairShareQueue::new(state, due.iter()).in_order();
    let mut turns = Vec::new();
    for seat in order {
        let offers = offers.remove(&seat).unwrap_or_default();
        memory.capacities.hold_offers(&seat, &offers);
        if own.contains(&seat) {
            memory.seat(&seat).rate_limiter.consume(now);
        }
        match plan_turn(state, memory, &seat, offers, now) {
            Some(turn) => turns.push(turn),
            None => {
                memory.end_flight(&seat);
                memory.mark_dirty(&seat);
            }
        }
    }
    Round {
        turns,
        stale_instances,
        wake_at: memory.first_alarm(),
    }
}

/// Computes offers for these demands from the free capacity that no turn in flight holds.
fn compute_offers(
    state: &State,
    memory: &RoundMemory,
    rooms: &mut CapacityIndex,
    precedence: &mut Precedence,
    progress: &mut DemandCursors,
    wanting: &BTreeMap<SeatId, Arc<Vec<Demand>>>,
) -> Offers {
    if wanting.is_empty() {
        return BTreeMap::new();
    }
    rooms.sync(&state.agents);
    precedence.choose(state, |seat, key| memory.has_declined(state, seat, key));
    let progress = (!memory.is_unpaced).then_some(progress);
    allocate_offers(
        state,
        rooms,
        precedence,
        wanting,
        &memory.held,
        progress,
        |seat| Some(memory.declined_of(state, seat)? as &dyn Declines),
    )
}

/// Whether the outcome of a turn that began at `now` leaves the state unchanged, so that no entry
/// is needed.
///
/// A requested wake-up that is already due never equals the previous one, which this turn has
/// consumed.
pub fn is_no_op(state: &State, seat: &SeatId, outcome: &TurnOutcome, now: ClusterTime) -> bool {
    let Some(record) = state.seats.get(seat) else {
        return true;
    };
    let is_same_demand = || {
        let (whole, changes) = (outcome.demand.as_deref(), &outcome.demand_changes);
        demand_after(&record.demand, whole, changes) == Ok(None)
    };
    let known = (record.wake_at, record.wake_at_wall);
    let same_wake = match (outcome.wake_at, outcome.wake_at_wall) {
        (None, None) => {
            let wall = state.wall_at(now);
            known.0.is_none_or(|at| at <= now) && known.1.is_none_or(|at| at <= wall)
        }
        requested => requested == known && state.wakes_at(record).is_some_and(|at| at > now),
    };
    outcome.operations.is_empty()
        && outcome.writes.is_empty()
        && same_wake
        && record.refusals.is_empty()
        && !record.has_undelivered()
        && state.untried(record).is_none()
        && is_same_demand()
}

fn plan_turn(
    state: &State,
    memory: &mut RoundMemory,
    seat: &SeatId,
    offers: Vec<(Offer, Arc<TaskTemplate>)>,
    now: ClusterTime,
) -> Option<PlannedTurn> {
    let record = state.seats.get(seat)?;
    let framework = state.frameworks.get(&seat.framework)?;
    let component = framework.component.clone()?;
    let known = memory.seat(seat);
    if known.pending.is_none() {
        known.seen = state.index;
    }
    let mut changes = known.pending.take().unwrap_or_default();
    let delivery = known.delivery.next_delivery(record, &component, now);
    let delivers = matches!(delivery, TurnDelivery::Messages | TurnDelivery::All);
    let gives_up = known.delivery.drops_messages();
    let heard = match delivers && known.delivery.has_deliverable(record) {
        true => known
            .delivery
            .batch_end(state, record)
            .unwrap_or(state.index),
        false => Index(0),
    };
    let mut view = StateView::new(state, seat);
    for (at, batch) in record.messages.iter() {
        // An exit older than the messages may already have been shown, and is never retracted.
        let senders = batch.iter().filter_map(|it| state.tasks.get(it.task));
        let ended = senders.filter(|task| task.state().is_terminal() && *at <= task.changed());
        // Nor is one withheld from a scheduler whose turns are full, which may never reach the
        // messages.
        match *at <= heard || known.full.is_some() {
            true => changes.tasks.extend(ended.map(|task| task.id())),
            false => view.undelivered.extend(ended.map(|task| task.id())),
        }
    }
    let held = record.isolated.values().flat_map(|it| &it.messages);
    view.undelivered
        .extend(held.map(|(_, message)| message.task));
    let view = Arc::new(view);
    let offered: Vec<AgentId> = offers.iter().map(|(offer, _)| offer.agent).collect();
    let changed = view.visible_rows(rows_of(state, seat, &changes, &offered));
    let rooms = offered
        .iter()
        .filter_map(|id| state.agents.get(id))
        .map(|agent| (agent.id, agent.capacity_version))
        .collect();
    let calls = record.pending_calls(now);
    let calls = calls.filter(|(at, _)| known.delivery.shows(delivery, *at));
    let delivers_messages = delivers && !gives_up;
    let messages = record
        .messages
        .range(..=heard)
        .filter(|_| delivers_messages);
    let messages = messages.flat_map(|(_, batch)| batch.iter().cloned());
    let turn_no = record.turn_no + 1;
    let mut request = TurnRequest {
        seat: seat.clone(),
        component,
        limits: framework.limits.clone(),
        config: framework.config.clone(),
        turn_no,
        now,
        wall: state.wall_at(now),
        seed: seed(state, seat, turn_no),
        changed,
        offers: offers.iter().map(|(offer, _)| offer.clone()).collect(),
        refusals: record.refusals.to_vec(),
        calls: calls.map(call_row).collect(),
        messages: messages.collect(),
        pairs: record.pairs.clone(),
        view: view.clone(),
        is_throw_away: false,
    };
    view.fill_state(&mut request);
    let rest = remaining_demand(&record.demand, &request.offers);
    memory.begin_flight(&request, potential_usage(&record.demand, &offers), rest);
    if !changes.objects.is_empty() {
        memory.demand_grace.begin(state, seat, now);
    }
    Some(PlannedTurn {
        request,
        cursor: state.index,
        changes,
        demand_version: record.demand_version,
        capacity_versions: rooms,
        last_task: state.last_task,
        delivered_until: heard,
        delivery,
        view,
    })
}

/// The resources that a turn may consume: all its offers, capped at the requested count if it
/// chooses among agents.
fn potential_usage(demand: &[Demand], offers: &[(Offer, Arc<TaskTemplate>)]) -> Resources {
    let choosing = demand.iter().filter(|row| row.choices > 0);
    let mut left: BTreeMap<u64, u32> = choosing.map(|row| (row.key, row.count)).collect();
    let mut held = Resources::default();
    for (offer, template) in offers {
        let mut count = offer.count;
        if let Some(left) = left.get_mut(&offer.key) {
            count = count.min(*left);
            *left -= count;
        }
        held = held.plus(&template.resources.times(count.into()));
    }
    held
}

fn call_row((id, call): (Index, &Arc<Call>)) -> CallRow {
    CallRow {
        id,
        since: call.since,
        verb: call.verb.clone(),
        caller: call.by.actor.clone(),
        arguments: Arc::clone(&call.arguments),
    }
}

/// The request for a read-only query on a throw-away instance; `None` if no active component serves
/// the namespace.
pub fn plan_query(state: &State, seat: &SeatId, now: ClusterTime) -> Option<TurnRequest> {
    let framework = state.frameworks.get(&seat.framework)?;
    if !framework.serves(&seat.namespace) {
        return None;
    }
    let record = state.seats.get(seat);
    let turn_no = record.map_or(0, |record| record.turn_no);
    let view = Arc::new(StateView::new(state, seat));
    let mut request = TurnRequest {
        seat: seat.clone(),
        component: framework.component.clone()?,
        limits: framework.limits.clone(),
        config: framework.config.clone(),
        turn_no,
        now,
        wall: state.wall_at(now),
        seed: seed(state, seat, turn_no),
        changed: SeatRows::default(),
        offers: Vec::new(),
        refusals: Vec::new(),
        calls: Vec::new(),
        messages: Vec::new(),
        pairs: record
            .map(|record| record.pairs.clone())
            .unwrap_or_default(),
        view: view.clone(),
        is_throw_away: true,
    };
    view.fill_state(&mut request);
    Some(request)
}

/// A hash of cluster, seat and turn number, below 2^53.
fn seed(state: &State, seat: &SeatId, turn_no: u64) -> u64 {
    let (cluster, framework, namespace) = (&state.cluster, &seat.framework, &seat.namespace);
    Digest::of(format!("{cluster} {framework} {namespace} {turn_no}").as_bytes()).number()
}

/// Counts visited seats, for complexity tests.
#[cfg(test)]
pub(crate) mod steps {
    use std::cell::Cell;

    thread_local! {
        static STEPS: Cell<u64> = const { Cell::new(0) };
    }

    pub(super) fn count() {
        STEPS.set(STEPS.get() + 1);
    }

    /// Returns the count and resets it.
    pub(crate) fn take() -> u64 {
        STEPS.take()
    }
}
