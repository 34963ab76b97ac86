//! Delays offers briefly, so that a fast scheduler cannot take capacity that slower ones are about
//! to request.
//!
//! A running scheduler declares its demand right after a change. One that must start first, as in a
//! new namespace, does so later, and the last of hundreds after some seconds. Offers wait for them,
//! so that all get their share. A seat with very many demands is evaluated in parts, with gaps for
//! the others.
//!
//! *Guarantees:* a seat that requests at most its part of the free capacity does not wait, unless a
//! waiting seat precedes it by guarantee or priority. A hung scheduler is awaited only briefly
//! after the others have answered. A waiting seat keeps its share however many turns it runs
//! meanwhile: those are awaited too, and deferred after the initial period. *Limits:* parts follow
//! weights and guarantees. The number of seats in a namespace matters only in allocation.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::placement::demanded_template;
use kelson_state::record::Seat;

/// How long to wait if no awaited turn finishes.
const IDLE_TIMEOUT: Millis = Millis(200);
/// The maximum total wait.
const MAX_WAIT: Millis = Millis(5000);
/// A seat with more demand rows always waits, because they are not summed.
const MAX_SUMMED_ROWS: usize = 1000;

/// The seats about to declare demand, and those that wait for them.
#[derive(Debug, Clone, Default)]
pub(super) struct DemandGrace {
    /// Turns in flight that received new or changed workloads, by start time.
    asked: BTreeSet<(ClusterTime, SeatId)>,
    /// When one last started or finished. While seats wait, only finishing counts.
    last_activity: ClusterTime,
    /// Whether one has finished since the last round.
    has_answered: bool,
    /// When offers began to be delayed.
    since: Option<ClusterTime>,
    /// The awaited and waiting seats, with their weights.
    participants: BTreeMap<SeatId, u64>,
    /// The sum of their weights.
    weights: u64,
    /// The capacity left for them, computed at the first request.
    free: Option<Resources>,
    /// The part of it guaranteed to the awaited seats.
    guaranteed: Resources,
    /// The highest priority of those that wait.
    first: Option<Priority>,
    /// Whether a waiting seat is below its guarantee.
    is_below_guarantee: bool,
    /// When each partly evaluated seat's next part is due.
    next_parts: BTreeMap<SeatId, ClusterTime>,
}

impl DemandGrace {
    /// Records the start of a turn that receives new or changed workloads.
    pub(super) fn begin(&mut self, state: &State, seat: &SeatId, now: ClusterTime) {
        if self.asked.is_empty() {
            self.reset();
        }
        if self.since.is_none() {
            self.last_activity = now;
        }
        self.asked.insert((now, seat.clone()));
        self.join(state, seat);
        self.guaranteed = self.guaranteed.plus(&unmet_guarantee(state, seat));
    }

    /// Records the start of a waiting seat's turn, which the others must await or they would take
    /// its share. Returns whether they do.
    pub(super) fn begin_waiting_turn(&mut self, seat: &SeatId, now: ClusterTime) -> bool {
        let is_participant = self.since.is_some() && self.participants.contains_key(seat);
        if is_participant {
            self.asked.insert((now, seat.clone()));
        }
        is_participant
    }

    /// The latest time until which a waiting seat starts no turn, because it would no longer be
    /// awaited.
    pub(super) fn turns_deferred_until(
        &self,
        seat: &SeatId,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let is_late = self.participants.contains_key(seat) && !self.is_in_time(now, now);
        self.next_deadline().filter(|_| is_late)
    }

    /// Resets everything except the next parts, and returns the participants.
    fn reset(&mut self) -> BTreeMap<SeatId, u64> {
        let next_parts = std::mem::take(&mut self.next_parts);
        let new = Self {
            next_parts,
            ..Self::default()
        };
        std::mem::replace(self, new).participants
    }

    /// Records the end of a turn that started at `began`.
    pub(super) fn end(&mut self, seat: &SeatId, began: ClusterTime) {
        let is_awaited = self.is_in_time(began, began);
        self.has_answered |= self.asked.remove(&(began, seat.clone())) && is_awaited;
    }

    /// Whether a turn started at `asked` is early enough to be awaited.
    fn is_in_time(&self, asked: ClusterTime, now: ClusterTime) -> bool {
        asked <= self.since.unwrap_or(now).after(IDLE_TIMEOUT)
    }

    /// Whether any turn is still awaited.
    fn should_wait(&self, now: ClusterTime) -> bool {
        let first = self.asked.first();
        first.is_some_and(|(asked, _)| self.is_in_time(*asked, now))
            && self.latest(self.since.unwrap_or(now)) > now
    }

    /// When a wait that began at `since` ends, unless more turns finish.
    fn latest(&self, since: ClusterTime) -> ClusterTime {
        self.last_activity
            .after(IDLE_TIMEOUT)
            .min(since.after(MAX_WAIT))
    }

    /// The deadline of the current wait.
    pub(super) fn next_deadline(&self) -> Option<ClusterTime> {
        self.since.map(|since| self.latest(since))
    }

    /// Ends the wait if it is over, and returns the released seats. Unfinished turns are not
    /// awaited again.
    pub(super) fn renew(&mut self, now: ClusterTime) -> impl Iterator<Item = SeatId> + use<> {
        if std::mem::take(&mut self.has_answered) {
            self.last_activity = now;
        }
        let is_over = self.since.is_some() && !self.should_wait(now);
        let released = is_over.then(|| self.reset());
        released.into_iter().flat_map(BTreeMap::into_keys)
    }

    /// The seats among these that get no offers yet. `offered` is the potential usage of turns in
    /// flight.
    pub(super) fn waiting<'a>(
        &mut self,
        state: &State,
        seats: impl Iterator<Item = &'a Seat>,
        offered: &Resources,
        now: ClusterTime,
    ) -> BTreeSet<&'a SeatId> {
        let (mut waiting, mut modest) = (BTreeSet::new(), Vec::new());
        for seat in seats {
            if self.next_part(&seat.id, now).is_some() {
                waiting.insert(&seat.id);
            } else if !self.should_wait(now) {
                self.forget(&seat.id);
            } else if self.take_fair_part(state, seat, offered) {
                self.forget(&seat.id);
                modest.push(seat);
            } else {
                self.since.get_or_insert(now);
                self.first = self.first.max(priorities_of(state, seat).max());
                self.is_below_guarantee |= unmet_guarantee(state, &seat.id) != Resources::default();
                self.join(state, &seat.id);
                waiting.insert(&seat.id);
            }
        }
        for seat in modest {
            if self.is_below_guarantee
                || priorities_of(state, seat).any(|rank| Some(rank) < self.first)
            {
                self.join(state, &seat.id);
                waiting.insert(&seat.id);
            }
        }
        waiting
    }

    /// Deducts a seat's demand from the free capacity if it is within its part.
    fn take_fair_part(&mut self, state: &State, seat: &Seat, offered: &Resources) -> bool {
        let weight = weight_of(state, &seat.id);
        let known = self.participants.get(&seat.id).copied();
        let weights = self.weights - known.unwrap_or(0) + weight;
        let free = self.free.get_or_insert_with(|| state.free().minus(offered));
        let parts = free.minus(&self.guaranteed).times(weight);
        let mut wanted = Resources::default();
        let is_within = seat.demand.len() <= MAX_SUMMED_ROWS
            && seat.demand.iter().all(|demand| {
                if let Some(template) = demanded_template(state, demand) {
                    let more = template.resources.times(demand.count.into());
                    wanted = wanted.plus(&more);
                }
                parts.fits(&wanted.times(weights))
            });
        if is_within {
            *free = free.minus(&wanted);
        }
        is_within
    }

    fn join(&mut self, state: &State, seat: &SeatId) {
        let weight = weight_of(state, seat);
        let before = self.participants.insert(seat.clone(), weight);
        self.weights = self.weights - before.unwrap_or(0) + weight;
    }

    /// Removes a seat that has no demand or no longer waits.
    pub(super) fn forget(&mut self, seat: &SeatId) {
        self.weights -= self.participants.remove(seat).unwrap_or(0);
        self.next_parts.remove(seat);
    }

    /// Schedules the next part of a seat's demand.
    pub(super) fn defer_next_part(&mut self, seat: &SeatId, until: ClusterTime) {
        self.next_parts.insert(seat.clone(), until);
    }

    /// When the next part of a seat's demand is due, if in the future.
    pub(super) fn next_part(&self, seat: &SeatId, now: ClusterTime) -> Option<ClusterTime> {
        let next_part = self.next_parts.get(seat).copied();
        next_part.filter(|until| *until > now)
    }

    /// The latest time until which a seat's offers are delayed.
    pub(super) fn until(&self, seat: &SeatId, now: ClusterTime) -> Option<ClusterTime> {
        let others = self
            .next_deadline()
            .filter(|_| self.participants.contains_key(seat));
        self.next_part(seat, now).max(others)
    }

    /// Forgets seats that are gone.
    pub(super) fn retain(&mut self, exists: impl Fn(&SeatId) -> bool) {
        self.participants.retain(|seat, _| exists(seat));
        self.weights = self.participants.values().sum();
        self.next_parts.retain(|seat, _| exists(seat));
    }
}

/// The weight of a seat's namespace.
fn weight_of(state: &State, seat: &SeatId) -> u64 {
    let weight = state.weight_of(seat.namespace.as_str());
    weight.max(1).into()
}

/// The unmet guarantees of a seat's namespace and its ancestors.
fn unmet_guarantee(state: &State, seat: &SeatId) -> Resources {
    let owed = seat.namespace.ancestors().filter_map(|path| {
        let guarantee = state.declared(path)?.guarantee.to_resources();
        Some(guarantee.minus(&state.usage_of(path)))
    });
    owed.fold(Resources::default(), |sum, more| sum.plus(&more))
}

/// The priorities of a seat's demand.
fn priorities_of<'a>(state: &'a State, seat: &'a Seat) -> impl Iterator<Item = Priority> + 'a {
    let rows = seat.demand.iter().take(MAX_SUMMED_ROWS);
    rows.map(|row| state.priority_of(row.workload, row.template))
}
