//! Rounds: which seats get a turn now, with which changes and which offers.
//!
//! *Flow:* the leader calls `plan_round` after every change, whenever a turn has ended, and at
//! every wake-up; each planned turn runs in its sandbox, and what it wants is proposed when it
//! ends. *Guarantees:* a seat that has unseen changes, demand with new room, or a due wake-up gets
//! a turn; a seat whose turn is under way is left alone, and the room that it was shown is kept for
//! it, as is its share of what is free; a round in which there is nothing to do plans nothing and
//! costs what changed, not what there is; a new leader goes on where the cursors in the state say,
//! so that a seat to which nothing is new gets no turn, unless it wants a task on each agent or a
//! call waits. *Assumes:* one leader, which hands the same memory to every call and tells it once
//! how each turn ended. *Caveats:* a demand for more than a part of what is free is offered nothing
//! while other seats look at workloads that are new or have changed, and where that takes long its
//! seat has no turn (`demand_grace.rs`). A turn that says nothing writes no entry, so that no
//! cursor moves before the next turn that counts, of whichever seat, moves the common one: what was
//! shown in between is shown once more by the next leader. A seat whose turns are void, or whose
//! component is still being loaded, holds the common cursor back; the others then have their own.

mod changes;
mod declined;
mod declined_snapshot;
mod delivery;
mod demand_grace;
mod eligibility;
mod failures;
mod invariant;
mod memory;
mod pace;
mod refused;
mod stall;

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
use self::delivery::Told;
use self::memory::Cut;
use crate::allocator::{Declines, Offers, Precedence, Progress, Rooms, cut_offers, rest_of};
use crate::fairness::Queue;
use crate::view::{Changes, StateView, rows_of};

pub use self::eligibility::{Reasons, Standing};
pub use self::invariant::overlooked_seats;
pub use self::memory::{Pause, RoundMemory};
pub(crate) use self::stall::{changes_state, is_stalled};

/// One turn to run.
#[derive(Clone)]
pub struct PlannedTurn {
    /// Everything that the turn is a function of.
    pub request: TurnRequest,
    /// The index up to which it sees changes.
    pub cursor: Index,
    /// The changed rows, to be shown again where the turn does not become true.
    changes: Changes,
    /// The version of the demand that its offers answer.
    demand_version: u64,
    /// The room of each offered agent when it was offered.
    rooms: BTreeMap<AgentId, u64>,
    /// The newest task when it was planned.
    last_task: TaskId,
    /// Up to which entry it hears what is said to it; 0: nothing more than the one before.
    heard: Index,
    told: Told,
    /// The view in `request`.
    pub(crate) view: Arc<StateView>,
}

/// One round.
#[derive(Clone, Default)]
pub struct Round {
    /// In fair-share order, in which they are begun.
    pub turns: Vec<PlannedTurn>,
    /// Seats whose instances may remember what is gone: they are dropped before these turns, and
    /// see all rows when they come back.
    pub unsure: Vec<SeatId>,
    /// When the next round is due even if nothing changes.
    pub wake_at: Option<ClusterTime>,
}

impl PlannedTurn {
    /// The command that makes true what this turn wants, and tells how far all seats are.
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
            // What it does about what it heard may be in the part that is left out.
            heard: if outcome.is_full {
                Index(0)
            } else {
                self.heard
            },
        })
    }
}

/// Plans the next round. `now` is cluster time; the state's own time may lag behind it.
pub fn plan_round(state: &State, memory: &mut RoundMemory, now: ClusterTime) -> Round {
    let unsure = collect_changes(state, memory);
    memory.scanned = Some(state.index);
    memory.forget_gone(state);
    memory.renew_precedence(state, now);
    let mut due: BTreeSet<SeatId> = BTreeSet::new();
    let mut own: BTreeSet<SeatId> = BTreeSet::new();
    let mut wanting: BTreeMap<SeatId, Arc<Vec<Demand>>> = BTreeMap::new();
    let mut ready: Vec<(&Seat, Reasons)> = Vec::new();
    for id in memory.take_stirred(state, now) {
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
            memory.seat(&id).note_refusals(seat, now);
        }
        let wants = !seat.demand.is_empty();
        let reasons = match memory.standing(state, &id, now) {
            Standing::NoComponent => {
                memory.set_alarm(&id, None, wants);
                memory.excuse(&id);
                continue;
            }
            Standing::UnderWay { .. } => {
                memory.set_alarm(&id, None, wants);
                continue;
            }
            Standing::Loading => {
                memory.set_alarm(&id, None, wants);
                memory.await_component(id);
                continue;
            }
            Standing::Paused { until } | Standing::Slowed { until } | Standing::Paced { until } => {
                memory.set_alarm(&id, Some(until), wants);
                continue;
            }
            Standing::Waits { until } => {
                memory.set_alarm(&id, until, wants);
                continue;
            }
            Standing::Due(reasons) => reasons,
        };
        ready.push((seat, reasons));
    }
    let wishing = ready.iter().filter(|(_, reasons)| reasons.demand);
    let wishing = wishing.map(|(seat, _)| *seat);
    let waiting = memory
        .patience
        .waiting(state, wishing, &memory.held.all, now);
    for (seat, mut reasons) in ready {
        let (id, wants) = (seat.id.clone(), !seat.demand.is_empty());
        if waiting.contains(&id) {
            reasons.demand = false;
            memory.seat(&id).cut = None;
            if memory.patience.stills(&id, now).is_some() {
                memory.set_alarm(&id, None, wants);
                continue;
            }
            // It is not paid for, or the seat might be paced just when the wait is over.
            reasons.is_new |= reasons.is_certain() && memory.patience.go_on(&id, now);
        }
        let times_left = memory.times_left;
        let known = memory.seat(&id);
        if reasons.wake {
            known.woken = Some(seat.turn_no);
            known.declined = Declined::default();
        }
        if reasons.demand {
            known.cut = Some(Cut {
                room: state.room_version,
                times_left,
                demand: seat.demand_version,
            });
            wanting.insert(id.clone(), seat.demand.clone());
        }
        let refused = known.refused.as_ref().map(|refused| refused.at);
        let told = known.hearing.pauses().map(|pause| pause.until);
        let told = told.filter(|at| *at > now).min();
        let moments = state.wakes_at(seat).into_iter().chain(refused).chain(told);
        let moments = moments.chain(memory.patience.next_part(&id, now));
        memory.set_alarm(&id, moments.filter(|at| *at > now).min(), wants);
        if reasons.is_certain() {
            due.insert(id.clone());
        }
        if !reasons.is_new {
            own.insert(id);
        }
    }
    let mut rooms = std::mem::take(&mut memory.rooms);
    let mut precedence = std::mem::take(&mut memory.precedence);
    let mut progress = std::mem::take(&mut memory.progress);
    let mut offers = cut_for(
        state,
        memory,
        &mut rooms,
        &mut precedence,
        &mut progress,
        &wanting,
    );
    memory.rooms = rooms;
    memory.precedence = precedence;
    memory.progress = progress;
    wanting.keys().for_each(|seat| memory.go_on(seat, now));
    due.extend(offers.keys().cloned());
    let order = Queue::new(state, due.iter()).in_order();
    let mut turns = Vec::new();
    for seat in order {
        let offers = offers.remove(&seat).unwrap_or_default();
        memory.rooms.keep(&seat, &offers);
        if own.contains(&seat) {
            memory.seat(&seat).pace.pay(now);
        }
        match plan_turn(state, memory, &seat, offers, now) {
            Some(turn) => turns.push(turn),
            None => {
                memory.end_flight(&seat);
                memory.stir(&seat);
            }
        }
    }
    Round {
        turns,
        unsure,
        wake_at: memory.first_alarm(),
    }
}

/// Cuts offers for these demands from what is free and not kept for turns under way.
fn cut_for(
    state: &State,
    memory: &RoundMemory,
    rooms: &mut Rooms,
    precedence: &mut Precedence,
    progress: &mut Progress,
    wanting: &BTreeMap<SeatId, Arc<Vec<Demand>>>,
) -> Offers {
    if wanting.is_empty() {
        return BTreeMap::new();
    }
    rooms.follow(&state.agents);
    precedence.choose(state, |seat, key| memory.has_declined(state, seat, key));
    let progress = (!memory.is_unpaced).then_some(progress);
    cut_offers(
        state,
        rooms,
        precedence,
        wanting,
        &memory.held,
        progress,
        |seat| Some(memory.declined_of(state, seat)? as &dyn Declines),
    )
}

/// Whether an outcome of a turn that began at `now` would leave the state as it is: then no entry
/// is written.
///
/// A wish to be woken that is due is never the same as one before: the one before was answered by
/// this very turn.
pub fn says_nothing(state: &State, seat: &SeatId, outcome: &TurnOutcome, now: ClusterTime) -> bool {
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
        wish => wish == known && state.wakes_at(record).is_some_and(|at| at > now),
    };
    outcome.operations.is_empty()
        && outcome.writes.is_empty()
        && same_wake
        && record.refusals.is_empty()
        && !record.is_called()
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
    let told = known.hearing.tell(record, &component, now);
    let hears = matches!(told, Told::Messages | Told::All);
    let gives_up = known.hearing.gives_up();
    let heard = match hears && known.hearing.has_news(record) {
        true => known
            .hearing
            .batch_end(state, record)
            .unwrap_or(state.index),
        false => Index(0),
    };
    let mut view = StateView::new(state, seat);
    for (at, said) in record.messages.iter() {
        // An end that is older than the words may have been shown, and is never taken back.
        let speakers = said.iter().filter_map(|it| state.tasks.get(it.task));
        let ended = speakers.filter(|task| task.state().is_terminal() && *at <= task.changed());
        // Nor is one kept from a scheduler whose turns are full: it may never get to the words.
        match *at <= heard || known.full.is_some() {
            true => changes.tasks.extend(ended.map(|task| task.id())),
            false => view.unheard.extend(ended.map(|task| task.id())),
        }
    }
    let held = record.isolated.values().flat_map(|it| &it.messages);
    view.unheard.extend(held.map(|(_, message)| message.task));
    let view = Arc::new(view);
    let offered: Vec<AgentId> = offers.iter().map(|(offer, _)| offer.agent).collect();
    let changed = view.visible_rows(rows_of(state, seat, &changes, &offered));
    let rooms = offered
        .iter()
        .filter_map(|id| state.agents.get(id))
        .map(|agent| (agent.id, agent.room_version))
        .collect();
    let calls = record.waiting_calls(now);
    let calls = calls.filter(|(at, _)| known.hearing.shows(told, *at));
    let hears_tasks = hears && !gives_up;
    let messages = record.messages.range(..=heard).filter(|_| hears_tasks);
    let messages = messages.flat_map(|(_, said)| said.iter().cloned());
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
    let rest = rest_of(&record.demand, &request.offers);
    memory.begin_flight(&request, held_of(&record.demand, &offers), rest);
    if !changes.objects.is_empty() {
        memory.patience.begin(state, seat, now);
    }
    Some(PlannedTurn {
        request,
        cursor: state.index,
        changes,
        demand_version: record.demand_version,
        rooms,
        last_task: state.last_task,
        heard,
        told,
        view,
    })
}

/// What a turn may come to hold: all that it is offered, and where it chooses among agents as much
/// as it asks for.
fn held_of(demand: &[Demand], offers: &[(Offer, Arc<TaskTemplate>)]) -> Resources {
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

/// What a read-only question to a scheduler is asked with, on a throw-away instance; `None` where
/// no component is in force, or it does not serve the namespace.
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

/// Counts how many seats were looked at, for tests of what a round costs.
#[cfg(test)]
pub(crate) mod steps {
    use std::cell::Cell;

    thread_local! {
        static STEPS: Cell<u64> = const { Cell::new(0) };
    }

    pub(super) fn count() {
        STEPS.set(STEPS.get() + 1);
    }

    /// Returns the number so far and begins again.
    pub(crate) fn take() -> u64 {
        STEPS.take()
    }
}
