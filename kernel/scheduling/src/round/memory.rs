//! What a leader remembers from round to round. Nothing in it is replicated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;
use kelson_model::id::{AgentId, Digest, Index, TaskId, WorkloadId};
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, Op, SeatId, TurnFault, TurnOutcome, TurnRequest, WorkloadRow};
use kelson_state::{Reply, State};

use super::PlannedTurn;
use super::declined::Declined;
use super::delivery::Hearing;
use super::demand_grace::Patience;
use super::pace::{Full, Pace};
use super::refused::{LastRefusals, Refused};
use super::stall::is_stalled;
use crate::allocator::{Precedence, Progress, Rooms};
use crate::fairness::Held;
use crate::view::Changes;

/// First and longest pause of a seat whose turn was void; it doubles in between.
pub(super) const FIRST_PAUSE: Millis = Millis(1000);
const LONGEST_PAUSE: Millis = Millis(60_000);
/// How long until the next part is looked at of a demand that is too long for one round.
const NEXT_PART: Millis = Millis(50);

/// What a leader remembers from round to round.
#[derive(Debug, Clone, Default)]
pub struct RoundMemory {
    /// Up to which entry the changed rows were sorted by seat.
    pub(super) scanned: Option<Index>,
    pub(super) seats: BTreeMap<SeatId, SeatMemory>,
    pub(super) pauses: BTreeMap<SeatId, Pause>,
    /// How often a turn has left room that it was offered: that is news for all who got less than
    /// they want.
    pub(super) times_left: u64,
    /// What agents have left, without what turns under way were offered.
    pub(super) rooms: Rooms,
    /// For which demand room is held back.
    pub(super) precedence: Precedence,
    /// How far the demands of seats were looked at that are too long for one round.
    pub(super) progress: Progress,
    /// Who is offered nothing for the sake of others that are about to say what they want.
    pub(super) patience: Patience,
    /// What turns under way may come to hold.
    pub(super) held: Held,
    /// Seats that have not seen all that has changed.
    behind: Behind,
    /// Seats that are to be looked at in the next round.
    stirred: BTreeSet<SeatId>,
    /// When a seat is to be looked at although nothing has stirred it.
    alarms: BTreeSet<(ClusterTime, SeatId)>,
    /// Seats that want offers: they are looked at whenever there may be room.
    wanting: BTreeSet<SeatId>,
    /// The room, and what others had left, as of the last round.
    room: Option<(u64, u64)>,
    /// The components whose schedulers can be asked; absent: all.
    components: Option<Arc<BTreeSet<Digest>>>,
    /// Seats that wait for theirs.
    without_component: BTreeSet<SeatId>,
    /// No seat is held to its budget of turns: the rounds are bounded by whoever runs them.
    pub(super) is_unpaced: bool,
}

/// Seats by up to which entry they have seen all that has changed.
#[derive(Debug, Clone, Default)]
struct Behind {
    seats: BTreeMap<SeatId, Index>,
    order: BTreeMap<Index, usize>,
}

impl Behind {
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

    fn retain(&mut self, is_there: impl Fn(&SeatId) -> bool) {
        let gone = self.seats.keys().filter(|seat| !is_there(seat));
        let gone: Vec<SeatId> = gone.cloned().collect();
        gone.iter().for_each(|seat| self.remove(seat));
    }

    /// What the one of the others has seen that has seen least.
    fn first_but(&self, seat: &SeatId) -> Option<Index> {
        let own = self.seats.get(seat);
        let mut order = self.order.iter();
        let others = order.find(|(seen, count)| own != Some(*seen) || **count > 1);
        others.map(|(seen, _)| *seen)
    }
}

/// What is remembered of one seat.
#[derive(Debug, Clone, Default)]
pub(super) struct SeatMemory {
    /// What it has not been shown; present and empty where it is to get a turn all the same.
    pub(super) pending: Option<Changes>,
    /// Its workloads as it was last told of them: a row that is the same is no news.
    pub(super) rows: BTreeMap<WorkloadId, WorkloadRow>,
    /// Its turn that is under way.
    pub(super) flight: Option<Flight>,
    pub(super) declined: Declined,
    /// As of when offers were last cut for its demand.
    pub(super) cut: Option<Cut>,
    /// The same of the beginning of a demand that is looked at in parts.
    first_cut: Option<Cut>,
    /// The turn whose wish to be woken was answered.
    pub(super) woken: Option<u64>,
    pub(super) refused: Option<Refused>,
    pub(super) last_refusals: Option<LastRefusals>,
    pub(super) hearing: Hearing,
    pub(super) pace: Pace,
    /// Its last turns, where they were full.
    pub(super) full: Option<Full>,
    /// When its last turn that ended well asked to be woken.
    pub(super) wish: Option<ClusterTime>,
    /// Up to which entry it has seen all that has changed, at least.
    pub(super) seen: Index,
    /// What was kept from it as of the last round.
    pub(super) skipped: OrdMap<WorkloadId, u64>,
    /// Its isolated workloads as of the last round.
    pub(super) isolated: Vec<WorkloadId>,
    /// How many consecutive turns have stalled.
    pub(super) stalled_turns: u32,
    /// Its alarm.
    alarm: Option<ClusterTime>,
}

/// A turn that is under way.
#[derive(Debug, Clone)]
pub(super) struct Flight {
    pub(super) since: ClusterTime,
    turn_no: u64,
    /// What it may come to hold: all that it was offered, and where it chooses among agents as much
    /// as it asks for.
    held: Resources,
    /// Whether it has launched tasks that take less than it was offered for them.
    pub(super) takes_less: bool,
}

/// What a cut of offers depends on beside the agents' room itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Cut {
    pub(super) room: u64,
    pub(super) times_left: u64,
    pub(super) demand: u64,
}

/// Why and until when a seat gets no turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    /// The last fault.
    pub fault: String,
    /// How many turns in a row were void.
    pub failures: u32,
    /// Those of them in which no guard was tripped, which a busy machine may do.
    pub strikes: u32,
    /// When it is tried again.
    pub until: ClusterTime,
    /// The component that was at fault; another one is tried at once.
    pub component: Digest,
}

impl RoundMemory {
    /// A memory for rounds whose number is bounded by who runs them: no seat is paced.
    pub fn unpaced() -> Self {
        Self {
            is_unpaced: true,
            ..Self::default()
        }
    }

    /// The seats that are paused, and why.
    pub fn pauses(&self) -> &BTreeMap<SeatId, Pause> {
        &self.pauses
    }

    /// Lets a paused seat be tried again at once.
    pub fn reset(&mut self, seat: &SeatId) {
        self.pauses.remove(seat);
        if let Some(known) = self.seats.get_mut(seat) {
            known.full = None;
            known.hearing.begin_anew(false);
        }
        self.stir(seat);
    }

    /// Says which components are there by now; until this is said, all are. The seats of any other
    /// get no turn.
    pub fn note_components(&mut self, components: Arc<BTreeSet<Digest>>) {
        if self.components.as_ref() != Some(&components) {
            self.components = Some(components);
            self.stirred.append(&mut self.without_component);
        }
    }

    /// Whether the scheduler of a component can be asked.
    pub(super) fn has_component(&self, component: &Digest) -> bool {
        let known = self.components.as_ref();
        known.is_none_or(|components| components.contains(component))
    }

    /// Has a seat looked at again when there are more components.
    pub(super) fn await_component(&mut self, seat: SeatId) {
        self.without_component.insert(seat);
    }

    /// Has a seat looked at in the next round.
    pub(super) fn stir(&mut self, seat: &SeatId) {
        if !self.stirred.contains(seat) {
            self.stirred.insert(seat.clone());
        }
    }

    /// Has the other seats of a namespace looked at again that want offers: some may be waiting for
    /// a task of this one, to go where it is.
    fn stir_neighbours(&mut self, seat: &SeatId, state: &State) {
        let others = state.frameworks.keys();
        for framework in others.filter(|other| **other != seat.framework) {
            let neighbour = SeatId {
                framework: framework.clone(),
                namespace: seat.namespace.clone(),
            };
            if self.wanting.contains(&neighbour) {
                self.seat(&neighbour).cut = None;
                self.stir(&neighbour);
            }
        }
    }

    /// What a seat has not been shown, to be added to: what has changed since the last round.
    pub(super) fn news(&mut self, seat: &SeatId) -> &mut Changes {
        self.stir(seat);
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

    /// Counts a seat for which there is no scheduler as one that has seen all: the one that comes
    /// is shown everything.
    pub(super) fn excuse(&mut self, seat: &SeatId) {
        self.behind.remove(seat);
    }

    /// Up to which entry every seat has seen all that has changed, once this turn counts.
    pub fn common_cursor(&self, turn: &PlannedTurn) -> Index {
        let seat = &turn.request.seat;
        let known = self.seats.get(seat).filter(|_| self.behind.has(seat));
        let own = known.and_then(|known| known.pending.as_ref().map(|_| turn.cursor));
        let others = self.behind.first_but(seat);
        let seen = others.into_iter().chain(own).chain(self.scanned);
        seen.min().unwrap_or_default()
    }

    /// The seats that may be due: those that something has stirred, whose moment has come, or for
    /// whose demand there may be room.
    pub(super) fn take_stirred(&mut self, state: &State, now: ClusterTime) -> BTreeSet<SeatId> {
        let mut seats = std::mem::take(&mut self.stirred);
        seats.extend(self.patience.renew(now));
        let room = Some((state.room_version, self.times_left));
        if self.room != room {
            self.room = room;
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

    /// Notes when a seat is to be looked at next at the latest, and whether it wants offers.
    pub(super) fn set_alarm(&mut self, seat: &SeatId, alarm: Option<ClusterTime>, wants: bool) {
        let known = self.seats.entry(seat.clone()).or_default();
        let is_under_way = known.flight.is_some();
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
            if !is_under_way {
                self.patience.forget(seat);
            }
        } else if !self.wanting.contains(seat) {
            self.wanting.insert(seat.clone());
        }
    }

    /// Has a seat looked at soon of whose demand only a part was; and once more from its beginning,
    /// where room or the demand has changed since that was looked at.
    pub(super) fn go_on(&mut self, seat: &SeatId, now: ClusterTime) {
        let is_cut_short = self.progress.contains_key(seat);
        let Some(known) = self.seats.get_mut(seat) else {
            return;
        };
        let first = known.first_cut.take().or(known.cut);
        if !is_cut_short && first == known.cut {
            return;
        }
        known.first_cut = first.filter(|_| is_cut_short);
        known.cut = None;
        let until = now.after(NEXT_PART);
        let alarm = known.alarm.map_or(until, |alarm| alarm.min(until));
        self.patience.put_off(seat, until);
        self.set_alarm(seat, Some(alarm), true);
    }

    /// When the next seat is to be looked at although nothing stirs it, or room comes free that is
    /// held back.
    pub(super) fn first_alarm(&self) -> Option<ClusterTime> {
        let alarm = self.alarms.first().map(|(at, _)| *at);
        let others = [self.precedence.next(), self.patience.next()];
        alarm.into_iter().chain(others.into_iter().flatten()).min()
    }

    /// Ends what is over of the room that is held back: that is news for all who wait for some.
    pub(super) fn renew_precedence(&mut self, state: &State, now: ClusterTime) {
        let is_paused = |seat: &SeatId| self.pauses.contains_key(seat);
        if self.precedence.renew(state, now, is_paused) {
            self.times_left += 1;
        }
    }

    /// The demand for which room is held back, and until when at the latest.
    pub fn held_back_for(&self) -> Option<(&Demand, ClusterTime)> {
        self.precedence.holder()
    }

    /// Whether a seat was offered room for a demand and has left it.
    pub(super) fn has_declined(&self, state: &State, seat: &SeatId, key: u64) -> bool {
        let declined = self.declined_of(state, seat);
        declined.is_some_and(|declined| declined.has_any(key))
    }

    /// What a seat has left of the room that it was offered for the demand that it has now.
    pub(super) fn declined_of(&self, state: &State, seat: &SeatId) -> Option<&Declined> {
        let declined = &self.seats.get(seat)?.declined;
        let version = state.seats.get(seat)?.demand_version;
        declined.holds_for(version).then_some(declined)
    }

    /// The seats whose turns are under way, and since when.
    pub fn under_way(&self) -> impl Iterator<Item = (&SeatId, ClusterTime)> + '_ {
        let flights = self.seats.iter();
        flights.filter_map(|(seat, known)| Some((seat, known.flight.as_ref()?.since)))
    }

    /// What is remembered of a seat, made where there is nothing yet.
    pub(super) fn seat(&mut self, id: &SeatId) -> &mut SeatMemory {
        self.seats.entry(id.clone()).or_default()
    }

    /// Says that a turn was void: its changes are shown again after a pause.
    pub fn turn_was_void(&mut self, turn: &PlannedTurn, fault: &TurnFault, now: ClusterTime) {
        let before = self.pauses.remove(&turn.request.seat);
        self.pause(turn, before, fault, now);
        self.show_again(turn);
        let known = self.seat(&turn.request.seat);
        known.hearing.turn_was_void(turn, fault, now);
    }

    fn pause(
        &mut self,
        turn: &PlannedTurn,
        before: Option<Pause>,
        fault: &TurnFault,
        now: ClusterTime,
    ) {
        let pause = Pause::after(before, turn, fault, now);
        self.pauses.insert(turn.request.seat.clone(), pause);
    }

    /// Says that a turn counts whose entry was answered with `reply`. Where full ones follow each
    /// other, the seat is asked ever later; a full one that has changed nothing is as good as void.
    pub fn turn_committed(
        &mut self,
        turn: &PlannedTurn,
        after: &State,
        is_full: bool,
        reply: &Reply,
        now: ClusterTime,
    ) {
        if !is_full {
            return self.turn_counted(turn, after);
        }
        let seat = &turn.request.seat;
        let known = self.seat(seat);
        let full = Full::after(known.full.take(), &turn.request.component, now);
        let pause = self.pauses.remove(seat);
        self.turn_counted(turn, after);
        self.seat(seat).full = Some(full);
        if !matches!(
            reply,
            Reply::Counted {
                has_changed: true,
                ..
            }
        ) {
            self.pause(turn, pause, &TurnFault::Fruitless, now);
        }
    }

    /// Says that a turn was not committed for no fault of its own: it is shown again at once.
    pub fn turn_was_lost(&mut self, turn: &PlannedTurn) {
        self.show_again(turn);
    }

    fn show_again(&mut self, turn: &PlannedTurn) {
        self.times_left += u64::from(!turn.request.offers.is_empty());
        let seat = &turn.request.seat;
        self.end_flight(seat);
        let known = self.seat(seat);
        known.wish = None;
        known.cut = None;
        known.declined = Declined::default();
        known.pending.get_or_insert_default().add(&turn.changes);
        let seen = known.seen;
        self.behind.insert(seat, seen);
        self.stir(seat);
    }

    /// Notes that a turn begins that may come to hold so much, and whose seat wants a rest beyond.
    pub(super) fn begin_flight(
        &mut self,
        request: &TurnRequest,
        held: Resources,
        rest: Vec<Demand>,
    ) {
        if !rest.is_empty() {
            self.held.rests.insert(request.seat.clone(), Arc::new(rest));
        }
        self.held
            .change(&request.seat.namespace, |sum| sum.plus(&held));
        self.seat(&request.seat).flight = Some(Flight {
            held,
            since: request.now,
            turn_no: request.turn_no,
            takes_less: false,
        });
    }

    /// Has a seat looked at whose record has changed. The state may show that its turn has counted
    /// before that is told here: what it has launched would be taken twice.
    pub(super) fn note_seat(&mut self, state: &State, seat: &SeatId) {
        self.stir(seat);
        let flight = self.seats.get(seat).and_then(|known| known.flight.as_ref());
        let both = flight.zip(state.seats.get(seat));
        if both.is_some_and(|(flight, record)| flight.turn_no <= record.turn_no) {
            self.release(seat);
        }
    }

    /// Lets go of the room that was kept for the turn of a seat.
    fn release(&mut self, seat: &SeatId) {
        self.rooms.release(seat);
        if let Some(flight) = self.seats.get_mut(seat).and_then(|it| it.flight.as_mut()) {
            let held = std::mem::take(&mut flight.held);
            self.held.change(&seat.namespace, |sum| sum.minus(&held));
        }
    }

    /// Notes that the turn of a seat is over.
    pub(super) fn end_flight(&mut self, seat: &SeatId) {
        self.release(seat);
        self.held.rests.remove(seat);
        self.times_left += u64::from(self.rooms.await_no_more(seat));
        if let Some(flight) = self.seat(seat).flight.take() {
            self.patience.end(seat, flight.since);
        }
    }

    /// Notes what a turn wishes that ended well, before it becomes true.
    pub fn turn_wishes(&mut self, turn: &PlannedTurn, outcome: &TurnOutcome) {
        let known = self.seat(&turn.request.seat);
        known.wish = outcome.wake_at;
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

    /// Says that a turn counts: agents of which it has left something that it was offered are
    /// declined for the demands that asked for them, as long as those demands stay as they were.
    /// Where all was taken, as much may be wanted once more. `after` is the state that it came to.
    pub fn turn_counted(&mut self, turn: &PlannedTurn, after: &State) {
        let seat = &turn.request.seat;
        self.pauses.remove(seat);
        // What of the offers of each agent was not taken.
        let mut left: BTreeMap<AgentId, u64> = BTreeMap::new();
        for offer in &turn.request.offers {
            *left.entry(offer.agent).or_default() += u64::from(offer.count);
        }
        if !left.is_empty() {
            // One entry has launched them, one after the other, and few have come after it.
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
                self.stir_neighbours(seat, after);
            }
            let flight = self.seats.get(seat).and_then(|known| known.flight.as_ref());
            let takes_less = flight.is_some_and(|flight| flight.takes_less);
            let leaves_some = takes_less || left.values().any(|left| *left > 0);
            self.times_left += u64::from(leaves_some);
        }
        self.stir(seat);
        self.end_flight(seat);
        let known = self.seat(seat);
        known.full = None;
        known.hearing.turn_counted(turn);
        known.seen = turn.cursor;
        let is_behind = known.pending.is_some();
        known.declined.begin(turn.demand_version);
        for offer in &turn.request.offers {
            if left.get(&offer.agent).is_some_and(|left| *left == 0) {
                known.cut = None;
                continue;
            }
            let room = turn.rooms.get(&offer.agent).copied().unwrap_or(0);
            known.declined.add(offer, room);
        }
        known.declined.bound(after.room_version);
        if !is_behind {
            self.behind.remove(seat);
        } else if self.behind.has(seat) {
            self.behind.insert(seat, turn.cursor);
        }
    }

    /// Forgets seats that are gone.
    pub(super) fn forget_gone(&mut self, state: &State) {
        if self.seats.len() > state.seats.len() {
            let is_there = |seat: &SeatId| state.seats.contains_key(seat);
            self.seats
                .retain(|seat, known| known.flight.is_some() || is_there(seat));
            self.pauses.retain(|seat, _| is_there(seat));
            self.behind.retain(is_there);
            self.stirred.retain(is_there);
            self.wanting.retain(is_there);
            self.without_component.retain(is_there);
            self.alarms.retain(|(_, seat)| is_there(seat));
            self.precedence.retain(is_there);
            self.progress.retain(|seat, _| is_there(seat));
            self.patience.retain(is_there);
        }
    }
}

impl Pause {
    /// The pause after a turn that was void, one longer than that before it of the same component.
    pub(super) fn after(
        before: Option<Self>,
        turn: &PlannedTurn,
        fault: &TurnFault,
        now: ClusterTime,
    ) -> Self {
        let component = &turn.request.component;
        let before = before.filter(|pause| pause.component == *component);
        let (failures, strikes) = before.map_or((0, 0), |it| (it.failures, it.strikes));
        let failures = failures.saturating_add(1);
        Self {
            fault: fault.to_string(),
            failures,
            strikes: strikes + u32::from(!matches!(fault, TurnFault::TimedOut { .. })),
            until: now.after(pause_after(failures)),
            component: component.clone(),
        }
    }
}

/// The pause after this many failures in a row.
pub(super) fn pause_after(failures: u32) -> Millis {
    let doubled = FIRST_PAUSE
        .0
        .checked_shl(failures.saturating_sub(1).min(16))
        .unwrap_or(LONGEST_PAUSE.0);
    Millis(doubled.min(LONGEST_PAUSE.0))
}
