//! The leader's in-memory state between rounds. None of it is replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::id::{AgentId, Digest, Index, TaskId, WorkloadId};
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, Op, SeatId, TurnError, TurnOutcome, TurnRequest, WorkloadRow};
use kelson_state::{Reply, State};

use super::PlannedTurn;
use super::declined::Declined;
use super::delivery::DeliveryState;
use super::demand_grace::DemandGrace;
use super::rate_limit::{FullTurns, TurnRateLimiter};
use super::refused::{LastRefusals, Refused};
use super::stall::is_stalled;
use super::standby::StandbyPoint;
use crate::allocator::{CapacityIndex, DemandCursors, Precedence};
use crate::fairness::InFlightUsage;
use crate::view::Changes;

/// The initial and maximum backoff after an aborted turn. It doubles each time.
pub(super) const INITIAL_BACKOFF: Millis = Millis(1000);
const MAX_BACKOFF: Millis = Millis(60_000);
/// The delay between the parts of a demand that is too long for one round.
const NEXT_PART_DELAY: Millis = Millis(50);

/// The leader's state between rounds.
#[derive(Debug, Clone, Default)]
pub struct RoundMemory {
    /// The entry up to which changes have been routed to seats.
    pub(super) scanned: Option<Index>,
    pub(super) seats: BTreeMap<SeatId, SeatMemory>,
    pub(super) pauses: BTreeMap<SeatId, SeatBackoff>,
    /// How often offered or held capacity was released unused. Each time, unmet demand is allocated
    /// again.
    pub(super) release_count: u64,
    /// The free capacity of agents, minus offers in flight.
    pub(super) capacities: CapacityIndex,
    /// The demand for which capacity is held.
    pub(super) precedence: Precedence,
    /// The progress through demands that are too long for one round.
    pub(super) progress: DemandCursors,
    /// The seats whose offers wait for others to declare demand.
    pub(super) demand_grace: DemandGrace,
    /// The potential usage of turns in flight.
    pub(super) held: InFlightUsage,
    /// Seats with unseen changes.
    behind: LaggingSeats,
    /// Seats to evaluate in the next round.
    dirty: BTreeSet<SeatId>,
    /// Timers for evaluating seats that are not dirty.
    alarms: BTreeSet<(ClusterTime, SeatId)>,
    /// Seats with demand, which are evaluated whenever capacity may be free.
    wanting: BTreeSet<SeatId>,
    /// The capacity version and release count as of the last round.
    capacity_version: Option<(u64, u64)>,
    /// The loaded components; `None` means all.
    components: Option<Arc<BTreeSet<Digest>>>,
    /// Seats whose component is not loaded yet.
    without_component: BTreeSet<SeatId>,
    /// Disables rate limiting, for callers that bound the rounds themselves.
    pub(super) is_unpaced: bool,
    /// Until the first round: the seats that already have an instance.
    pub(super) standbys: BTreeMap<SeatId, StandbyPoint>,
}

/// Seats by the entry up to which they have seen all changes.
#[derive(Debug, Clone, Default)]
struct LaggingSeats {
    seats: BTreeMap<SeatId, Index>,
    order: BTreeMap<Index, usize>,
}

impl LaggingSeats {
    fn has(&self, seat: &SeatId) -> bool {
        self.seats.contains_key(seat)
    }

    fn insert(&mut self, seat: &SeatId, seen: Index) {
        if self.seats.get(seat) != Some(&seen) {
            self.remove(seat);
            self.seats.insert(seat.clone(), seen);
            *self.order.entry(seen).or_default() += 1;
        }
    }

    fn remove(&mut self, seat: &SeatId) {
        if let Some(seen) = self.seats.remove(seat)
            && let Some(count) = self.order.get_mut(&seen)
        {
            *count -= 1;
            if *count == 0 {
                self.order.remove(&seen);
            }
        }
    }

    fn retain(&mut self, exists: impl Fn(&SeatId) -> bool) {
        let gone = self.seats.keys().filter(|seat| !exists(seat));
        let gone: Vec<SeatId> = gone.cloned().collect();
        gone.iter().for_each(|seat| self.remove(seat));
    }

    /// The lowest cursor among the other seats.
    fn oldest_except(&self, seat: &SeatId) -> Option<Index> {
        let own = self.seats.get(seat);
        let mut order = self.order.iter();
        let others = order.find(|(seen, count)| own != Some(*seen) || **count > 1);
        others.map(|(seen, _)| *seen)
    }
}

/// The in-memory state of one seat.
#[derive(Debug, Clone, Default)]
pub(super) struct SeatMemory {
    /// Its undelivered changes. An empty set still causes a turn.
    pub(super) pending: Option<Changes>,
    /// Its workload rows as last delivered, to suppress unchanged ones.
    pub(super) rows: BTreeMap<WorkloadId, WorkloadRow>,
    /// Its turn in flight.
    pub(super) flight: Option<InFlightTurn>,
    pub(super) declined: Declined,
    /// The versions at its last allocation.
    pub(super) allocated_at: Option<AllocationVersion>,
    /// The versions at the first part of a demand that is evaluated in parts.
    first_allocated_at: Option<AllocationVersion>,
    /// The turn whose wake-up has fired.
    pub(super) woken: Option<u64>,
    pub(super) refused: Option<Refused>,
    pub(super) last_refusals: Option<LastRefusals>,
    pub(super) delivery: DeliveryState,
    pub(super) rate_limiter: TurnRateLimiter,
    /// Its consecutive full turns.
    pub(super) full: Option<FullTurns>,
    /// The wake-up that its last successful turn requested.
    pub(super) requested_wake: Option<ClusterTime>,
    /// A lower bound on the entry up to which it has seen all changes.
    pub(super) seen: Index,
    /// Its skipped workloads as of the last round.
    pub(super) skipped: OrdMap<WorkloadId, u64>,
    /// Its isolated workloads as of the last round.
    pub(super) isolated: Vec<WorkloadId>,
    /// How many consecutive turns have stalled.
    pub(super) stalled_turns: u32,
    /// Its alarm.
    alarm: Option<ClusterTime>,
}

/// A turn in flight.
#[derive(Debug, Clone)]
pub(super) struct InFlightTurn {
    pub(super) since: ClusterTime,
    turn_no: u64,
    /// Its potential usage: all its offers, capped at the requested count if it chooses among
    /// agents.
    held: Resources,
    /// Whether it launched tasks with fewer resources than offered.
    pub(super) takes_less: bool,
}

/// The versions of the inputs of an allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AllocationVersion {
    pub(super) capacity_version: u64,
    pub(super) release_count: u64,
    pub(super) demand: u64,
}

/// The cause and end of a seat's backoff.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeatBackoff {
    /// The last error.
    pub error: String,
    /// The number of consecutive aborted turns.
    pub failures: u32,
    /// Those not caused by the time guard, which a busy node can trip.
    pub strikes: u32,
    /// When it is tried again.
    pub until: ClusterTime,
    /// The failing component. A different one is tried immediately.
    pub component: Digest,
}

impl RoundMemory {
    /// A memory without rate limiting, for callers that bound the number of rounds.
    pub fn unpaced() -> Self {
        Self {
            is_unpaced: true,
            ..Self::default()
        }
    }

    /// The memory of a new leader whose host has activated these standby instances.
    pub fn with_standbys(standbys: impl IntoIterator<Item = (SeatId, StandbyPoint)>) -> Self {
        Self {
            standbys: standbys.into_iter().collect(),
            ..Self::default()
        }
    }

    /// The seats that are paused, and why.
    pub fn pauses(&self) -> &BTreeMap<SeatId, SeatBackoff> {
        &self.pauses
    }

    /// Ends a seat's backoff immediately.
    pub fn reset(&mut self, seat: &SeatId) {
        self.pauses.remove(seat);
        if let Some(known) = self.seats.get_mut(seat) {
            known.full = None;
            known.delivery.reset(false);
        }
        self.mark_dirty(seat);
    }

    /// Sets the loaded components; initially all count as loaded. Seats of other components get no
    /// turn.
    pub fn set_loaded_components(&mut self, components: Arc<BTreeSet<Digest>>) {
        if self.components.as_ref() != Some(&components) {
            self.components = Some(components);
            self.dirty.append(&mut self.without_component);
        }
    }

    /// Whether a component is loaded.
    pub(super) fn has_component(&self, component: &Digest) -> bool {
        let known = self.components.as_ref();
        known.is_none_or(|components| components.contains(component))
    }

    /// Re-evaluates a seat when the loaded components change.
    pub(super) fn await_component(&mut self, seat: SeatId) {
        self.without_component.insert(seat);
    }

    /// Marks a seat for evaluation in the next round.
    pub(super) fn mark_dirty(&mut self, seat: &SeatId) {
        if !self.dirty.contains(seat) {
            self.dirty.insert(seat.clone());
        }
    }

    /// Marks the namespace's other seats with demand, which may have an affinity to this seat's
    /// tasks.
    fn mark_neighbours_dirty(&mut self, seat: &SeatId, state: &State) {
        let others = state.frameworks.keys();
        for framework in others.filter(|other| **other != seat.framework) {
            let neighbour = SeatId {
                framework: framework.clone(),
                namespace: seat.namespace.clone(),
            };
            if self.wanting.contains(&neighbour) {
                self.seat(&neighbour).allocated_at = None;
                self.mark_dirty(&neighbour);
            }
        }
    }

    /// A seat's undelivered changes, for adding those since the last round.
    pub(super) fn pending_changes(&mut self, seat: &SeatId) -> &mut Changes {
        self.mark_dirty(seat);
        if !self.behind.has(seat) {
            let scanned = self.scanned.unwrap_or_default();
            let known = self.seat(seat);
            if known.flight.is_none() {
                known.seen = known.seen.max(scanned);
            }
            let seen = known.seen;
            self.behind.insert(seat, seen);
        }
        self.seat(seat).pending.get_or_insert_default()
    }

    /// Whether a seat has seen what an entry changed.
    pub(super) fn has_seen(&self, seat: &SeatId, changed: Index) -> bool {
        let known = self.seats.get(seat);
        known.is_some_and(|known| changed <= known.seen)
    }

    /// Treats a seat without a scheduler as up to date, because a future one receives all rows.
    pub(super) fn exclude_from_common_cursor(&mut self, seat: &SeatId) {
        self.behind.remove(seat);
    }

    /// The entry up to which every seat has seen all changes, once this turn is committed.
    pub fn common_cursor(&self, turn: &PlannedTurn) -> Index {
        let seat = &turn.request.seat;
        let known = self.seats.get(seat).filter(|_| self.behind.has(seat));
        let own = known.and_then(|known| known.pending.as_ref().map(|_| turn.cursor));
        let others = self.behind.oldest_except(seat);
        let seen = others.into_iter().chain(own).chain(self.scanned);
        seen.min().unwrap_or_default()
    }

    /// Takes the seats that may be due: dirty ones, those whose timer fired, and those whose demand
    /// may now fit.
    pub(super) fn take_dirty(&mut self, state: &State, now: ClusterTime) -> BTreeSet<SeatId> {
        let mut seats = std::mem::take(&mut self.dirty);
        seats.extend(self.demand_grace.renew(now));
        let capacity_version = Some((state.capacity_version, self.release_count));
        if self.capacity_version != capacity_version {
            self.capacity_version = capacity_version;
            seats.extend(self.wanting.iter().cloned());
        }
        while let Some((at, seat)) = self.alarms.pop_first() {
            if at > now {
                self.alarms.insert((at, seat));
                break;
            }
            if let Some(known) = self.seats.get_mut(&seat) {
                known.alarm = None;
            }
            seats.insert(seat);
        }
        seats
    }

    /// Sets a seat's timer and whether it has demand.
    pub(super) fn set_alarm(&mut self, seat: &SeatId, alarm: Option<ClusterTime>, wants: bool) {
        let known = self.seats.entry(seat.clone()).or_default();
        let is_in_flight = known.flight.is_some();
        let before = std::mem::replace(&mut known.alarm, alarm);
        if before != alarm {
            if let Some(before) = before {
                self.alarms.remove(&(before, seat.clone()));
            }
            if let Some(alarm) = alarm {
                self.alarms.insert((alarm, seat.clone()));
            }
        }
        if !wants {
            self.wanting.remove(seat);
            if !is_in_flight {
                self.demand_grace.forget(seat);
            }
        } else if !self.wanting.contains(seat) {
            self.wanting.insert(seat.clone());
        }
    }

    /// Schedules the next part of a partly evaluated demand, or a new pass if capacity or the
    /// demand changed since the first part.
    pub(super) fn schedule_next_part(&mut self, seat: &SeatId, now: ClusterTime) {
        let is_cut_short = self.progress.contains_key(seat);
        let Some(known) = self.seats.get_mut(seat) else {
            return;
        };
        let first = known.first_allocated_at.take().or(known.allocated_at);
        if !is_cut_short && first == known.allocated_at {
            return;
        }
        known.first_allocated_at = first.filter(|_| is_cut_short);
        known.allocated_at = None;
        let until = now.after(NEXT_PART_DELAY);
        let alarm = known.alarm.map_or(until, |alarm| alarm.min(until));
        self.demand_grace.defer_next_part(seat, until);
        self.set_alarm(seat, Some(alarm), true);
    }

    /// The next seat timer or release of held capacity.
    pub(super) fn first_alarm(&self) -> Option<ClusterTime> {
        let alarm = self.alarms.first().map(|(at, _)| *at);
        let others = [
            self.precedence.next_deadline(),
            self.demand_grace.next_deadline(),
        ];
        alarm.into_iter().chain(others.into_iter().flatten()).min()
    }

    /// Expires held capacity, which triggers allocation for all waiting demand.
    pub(super) fn renew_precedence(&mut self, state: &State, now: ClusterTime) {
        let is_paused = |seat: &SeatId| self.pauses.contains_key(seat);
        if self.precedence.renew(state, now, is_paused) {
            self.release_count += 1;
        }
    }

    /// The demand with precedence, and its expiry.
    pub fn precedence_holder(&self) -> Option<(&Demand, ClusterTime)> {
        self.precedence.holder()
    }

    /// Whether a seat has declined any offer for a demand.
    pub(super) fn has_declined(&self, state: &State, seat: &SeatId, key: u64) -> bool {
        let declined = self.declined_of(state, seat);
        declined.is_some_and(|declined| declined.has_any(key))
    }

    /// The offers that a seat has declined for its current demand.
    pub(super) fn declined_of(&self, state: &State, seat: &SeatId) -> Option<&Declined> {
        let declined = &self.seats.get(seat)?.declined;
        let version = state.seats.get(seat)?.demand_version;
        declined.applies_to(version).then_some(declined)
    }

    /// The seats with a turn in flight, and its start time.
    pub fn in_flight(&self) -> impl Iterator<Item = (&SeatId, ClusterTime)> + '_ {
        let flights = self.seats.iter();
        flights.filter_map(|(seat, known)| Some((seat, known.flight.as_ref()?.since)))
    }

    /// A seat's memory, which is created if needed.
    pub(super) fn seat(&mut self, id: &SeatId) -> &mut SeatMemory {
        self.seats.entry(id.clone()).or_default()
    }

    /// Records an aborted turn. Its changes are redelivered after a backoff.
    pub fn turn_aborted(&mut self, turn: &PlannedTurn, error: &TurnError, now: ClusterTime) {
        let before = self.pauses.remove(&turn.request.seat);
        self.pause(turn, before, error, now);
        self.redeliver(turn);
        let known = self.seat(&turn.request.seat);
        known.delivery.turn_aborted(turn, error, now);
    }

    fn pause(
        &mut self,
        turn: &PlannedTurn,
        before: Option<SeatBackoff>,
        error: &TurnError,
        now: ClusterTime,
    ) {
        let pause = SeatBackoff::after(before, turn, error, now);
        self.pauses.insert(turn.request.seat.clone(), pause);
    }

    /// Records a committed turn and its `reply`. Consecutive full turns back off, and a full turn
    /// that changed nothing counts as aborted.
    pub fn turn_committed(
        &mut self,
        turn: &PlannedTurn,
        after: &State,
        is_full: bool,
        reply: &Reply,
        now: ClusterTime,
    ) {
        if !is_full {
            return self.turn_succeeded(turn, after);
        }
        let seat = &turn.request.seat;
        let known = self.seat(seat);
        let full = FullTurns::after(known.full.take(), &turn.request.component, now);
        let pause = self.pauses.remove(seat);
        self.turn_succeeded(turn, after);
        self.seat(seat).full = Some(full);
        if !matches!(
            reply,
            Reply::Counted {
                has_changed: true,
                ..
            }
        ) {
            self.pause(turn, pause, &TurnError::NoProgress, now);
        }
    }

    /// Records a turn that was not committed for an external reason. Its changes are redelivered
    /// immediately.
    pub fn turn_lost(&mut self, turn: &PlannedTurn) {
        self.redeliver(turn);
    }

    fn redeliver(&mut self, turn: &PlannedTurn) {
        self.release_count += u64::from(!turn.request.offers.is_empty());
        let seat = &turn.request.seat;
        self.end_flight(seat);
        let known = self.seat(seat);
        known.requested_wake = None;
        known.allocated_at = None;
        known.declined = Declined::default();
        known.pending.get_or_insert_default().add(&turn.changes);
        let seen = known.seen;
        self.behind.insert(seat, seen);
        self.mark_dirty(seat);
    }

    /// Records the start of a turn, with its potential usage and its seat's remaining demand.
    pub(super) fn begin_flight(
        &mut self,
        request: &TurnRequest,
        held: Resources,
        rest: Vec<Demand>,
    ) {
        if !rest.is_empty() {
            self.held
                .remainders
                .insert(request.seat.clone(), Arc::new(rest));
        }
        self.held
            .change(&request.seat.namespace, |sum| sum.plus(&held));
        self.seat(&request.seat).flight = Some(InFlightTurn {
            held,
            since: request.now,
            turn_no: request.turn_no,
            takes_less: false,
        });
    }

    /// Marks a seat whose record changed. The state may show its turn committed before that is
    /// reported here, so its offers are released to avoid counting its launches twice.
    pub(super) fn seat_changed(&mut self, state: &State, seat: &SeatId) {
        self.mark_dirty(seat);
        let flight = self.seats.get(seat).and_then(|known| known.flight.as_ref());
        let both = flight.zip(state.seats.get(seat));
        if both.is_some_and(|(flight, record)| flight.turn_no <= record.turn_no) {
            self.release(seat);
        }
    }

    /// Releases the capacity held for a seat's turn.
    fn release(&mut self, seat: &SeatId) {
        self.capacities.release(seat);
        if let Some(flight) = self.seats.get_mut(seat).and_then(|it| it.flight.as_mut()) {
            let held = std::mem::take(&mut flight.held);
            self.held.change(&seat.namespace, |sum| sum.minus(&held));
        }
    }

    /// Records the end of a seat's turn.
    pub(super) fn end_flight(&mut self, seat: &SeatId) {
        self.release(seat);
        self.held.remainders.remove(seat);
        self.release_count += u64::from(self.capacities.clear_set_aside(seat));
        if let Some(flight) = self.seat(seat).flight.take() {
            self.demand_grace.end(seat, flight.since);
        }
    }

    /// Records a successful turn's outcome before it is committed.
    pub fn record_outcome(&mut self, turn: &PlannedTurn, outcome: &TurnOutcome) {
        let known = self.seat(&turn.request.seat);
        known.requested_wake = outcome.wake_at;
        known.stalled_turns = match is_stalled(&turn.request, outcome) {
            true => known.stalled_turns.saturating_add(1),
            false => 0,
        };
        if let Some(flight) = &mut known.flight {
            let mut operations = outcome.operations.iter();
            flight.takes_less = operations.any(|operation| {
                matches!(&operation.op, Op::Launch { resources, .. } if !resources.is_empty())
            });
        }
    }

    /// Records a successful turn; `after` is the resulting state. Agents whose offers were not
    /// fully used count as declined while the demand is unchanged. Fully used offers may be
    /// repeated.
    pub fn turn_succeeded(&mut self, turn: &PlannedTurn, after: &State) {
        let seat = &turn.request.seat;
        self.pauses.remove(seat);
        // The unused offers per agent.
        let mut left: BTreeMap<AgentId, u64> = BTreeMap::new();
        for offer in &turn.request.offers {
            *left.entry(offer.agent).or_default() += u64::from(offer.count);
        }
        if !left.is_empty() {
            // One entry launched them with consecutive IDs, and few tasks are newer.
            let record = after.seats.get(seat);
            let is_written = record.is_some_and(|it| it.turn_no >= turn.request.turn_no);
            let last = after.last_task.0 * u64::from(is_written);
            let newest_first = (turn.last_task.0.saturating_add(1)..=last).rev();
            let newer = newest_first.filter_map(|id| after.tasks.get(TaskId(id)));
            let launched = newer.skip_while(|task| task.seat() != seat);
            let mut has_launched = false;
            for task in launched.take_while(|task| task.seat() == seat) {
                has_launched = true;
                if let Some(left) = left.get_mut(&task.agent()) {
                    *left = left.saturating_sub(1);
                }
            }
            if has_launched {
                self.mark_neighbours_dirty(seat, after);
            }
            let flight = self.seats.get(seat).and_then(|known| known.flight.as_ref());
            let takes_less = flight.is_some_and(|flight| flight.takes_less);
            let leaves_some = takes_less || left.values().any(|left| *left > 0);
            self.release_count += u64::from(leaves_some);
        }
        self.mark_dirty(seat);
        self.end_flight(seat);
        let known = self.seat(seat);
        known.full = None;
        known.delivery.turn_succeeded(turn);
        known.seen = turn.cursor;
        let is_behind = known.pending.is_some();
        known.declined.begin(turn.demand_version);
        for offer in &turn.request.offers {
            if left.get(&offer.agent).is_some_and(|left| *left == 0) {
                known.allocated_at = None;
                continue;
            }
            let capacity_version = turn
                .capacity_versions
                .get(&offer.agent)
                .copied()
                .unwrap_or(0);
            known.declined.add(offer, capacity_version);
        }
        known.declined.bound(after.capacity_version);
        if !is_behind {
            self.behind.remove(seat);
        } else if self.behind.has(seat) {
            self.behind.insert(seat, turn.cursor);
        }
    }

    /// Forgets seats that are gone.
    pub(super) fn forget_gone(&mut self, state: &State) {
        if self.seats.len() > state.seats.len() {
            let exists = |seat: &SeatId| state.seats.contains_key(seat);
            self.seats
                .retain(|seat, known| known.flight.is_some() || exists(seat));
            self.pauses.retain(|seat, _| exists(seat));
            self.behind.retain(exists);
            self.dirty.retain(exists);
            self.wanting.retain(exists);
            self.without_component.retain(exists);
            self.alarms.retain(|(_, seat)| exists(seat));
            self.precedence.retain(exists);
            self.progress.retain(|seat, _| exists(seat));
            self.demand_grace.retain(exists);
        }
    }
}

impl SeatBackoff {
    /// The backoff after an aborted turn, one step longer than the previous one of the same
    /// component.
    pub(super) fn after(
        before: Option<Self>,
        turn: &PlannedTurn,
        error: &TurnError,
        now: ClusterTime,
    ) -> Self {
        let component = &turn.request.component;
        let before = before.filter(|pause| pause.component == *component);
        let (failures, strikes) = before.map_or((0, 0), |it| (it.failures, it.strikes));
        let failures = failures.saturating_add(1);
        Self {
            error: error.to_string(),
            failures,
            strikes: strikes + u32::from(!matches!(error, TurnError::TimedOut { .. })),
            until: now.after(backoff_after(failures)),
            component: component.clone(),
        }
    }
}

/// The backoff after this many consecutive failures.
pub(super) fn backoff_after(failures: u32) -> Millis {
    let doubled = INITIAL_BACKOFF
        .0
        .checked_shl(failures.saturating_sub(1).min(16))
        .unwrap_or(MAX_BACKOFF.0);
    Millis(doubled.min(MAX_BACKOFF.0))
}
