//! Patience: whoever is quick to say what it wants does not take what others are about to ask for.
//!
//! A scheduler that is at hand says at once what a change makes it want; one that has to be begun
//! first, as that of a new namespace, says so a little later, and the last of hundreds some seconds
//! later. Room is given to nobody before that, so that all have their shares of it. Nor does
//! anybody wait for a seat that wants very many things: these are looked at in parts, with a moment
//! for others in between.
//!
//! *Guarantees:* whoever wants no more than its part of what is free does not wait, unless somebody
//! does who comes before it, by a guarantee or a priority; one that hangs is waited for no longer
//! than a moment after the others have answered. Whoever waits has its share, however many turns it
//! takes meanwhile: these are waited for too, and after the first moment they are put off.
//! *Caveats:* these parts follow weights and guarantees; how many share a namespace counts only
//! where offers are cut.

use std::collections::{BTreeMap, BTreeSet};

use kelson_model::priority::Priority;
use kelson_model::quantity::Millis;
use kelson_model::resources::Resources;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::State;
use kelson_state::placement::demanded_template;
use kelson_state::record::Seat;

/// How long others are waited for of whom none answers.
const SILENCE: Millis = Millis(200);
/// How long they are waited for at the most.
const LONGEST: Millis = Millis(5000);
/// Whoever has more demands than this waits, however small they are: they are not added up.
const MOST_ADDED: usize = 1000;

/// Who is about to say what it wants, and who waits for that.
#[derive(Debug, Clone, Default)]
pub(super) struct Patience {
    /// Turns under way that were shown workloads which are new or have changed, and since when.
    asked: BTreeSet<(ClusterTime, SeatId)>,
    /// When the last of them was asked or has answered; while seats wait, only answers count.
    heard: ClusterTime,
    /// Whether one has answered since the last round.
    has_answered: bool,
    /// Since when seats are offered nothing before those have answered.
    since: Option<ClusterTime>,
    /// Who shares what is free: those who were asked and those who wait for them, by weight.
    sharers: BTreeMap<SeatId, u64>,
    /// Their weights together.
    weights: u64,
    /// What is free for them, since somebody first wanted some of it.
    free: Option<Resources>,
    /// What of this is guaranteed to those who were asked.
    guaranteed: Resources,
    /// The highest priority of those that wait.
    first: Option<Priority>,
    /// Whether one of them has less than it is guaranteed.
    is_owed: bool,
    /// Seats of whose demand a part was looked at, and when the next one is.
    next_parts: BTreeMap<SeatId, ClusterTime>,
}

impl Patience {
    /// Notes that a turn begins that is shown workloads which are new or have changed.
    pub(super) fn begin(&mut self, state: &State, seat: &SeatId, now: ClusterTime) {
        if self.asked.is_empty() {
            self.begin_anew();
        }
        if self.since.is_none() {
            self.heard = now;
        }
        self.asked.insert((now, seat.clone()));
        self.join(state, seat);
        self.guaranteed = self.guaranteed.plus(&owed_to(state, seat));
    }

    /// Notes that a turn begins of a seat that waits: the others wait for its end, or they would
    /// have its share. Says whether they do.
    pub(super) fn go_on(&mut self, seat: &SeatId, now: ClusterTime) -> bool {
        let is_sharer = self.since.is_some() && self.sharers.contains_key(seat);
        if is_sharer {
            self.asked.insert((now, seat.clone()));
        }
        is_sharer
    }

    /// Until when at the latest a seat that waits begins no turn, since nobody would wait for its
    /// end any more.
    pub(super) fn stills(&self, seat: &SeatId, now: ClusterTime) -> Option<ClusterTime> {
        let is_late = self.sharers.contains_key(seat) && !self.is_in_time(now, now);
        self.next().filter(|_| is_late)
    }

    /// Forgets all but the next parts; gives those who shared what is free.
    fn begin_anew(&mut self) -> BTreeMap<SeatId, u64> {
        let next_parts = std::mem::take(&mut self.next_parts);
        let new = Self {
            next_parts,
            ..Self::default()
        };
        std::mem::replace(self, new).sharers
    }

    /// Notes that a turn has ended that began then.
    pub(super) fn end(&mut self, seat: &SeatId, began: ClusterTime) {
        let is_awaited = self.is_in_time(began, began);
        self.has_answered |= self.asked.remove(&(began, seat.clone())) && is_awaited;
    }

    /// Whether seats that wait, or would from now on, wait for one that was asked then.
    fn is_in_time(&self, asked: ClusterTime, now: ClusterTime) -> bool {
        asked <= self.since.unwrap_or(now).after(SILENCE)
    }

    /// Whether there is somebody to wait for.
    fn has_reason(&self, now: ClusterTime) -> bool {
        let first = self.asked.first();
        first.is_some_and(|(asked, _)| self.is_in_time(*asked, now))
            && self.latest(self.since.unwrap_or(now)) > now
    }

    /// Until when seats wait that do so since then, unless more of the others answer.
    fn latest(&self, since: ClusterTime) -> ClusterTime {
        self.heard.after(SILENCE).min(since.after(LONGEST))
    }

    /// When seats that wait are looked at again at the latest.
    pub(super) fn next(&self) -> Option<ClusterTime> {
        self.since.map(|since| self.latest(since))
    }

    /// The seats that wait no more, once that is over for all of them. Nobody waits again for those
    /// who have not answered by then.
    pub(super) fn renew(&mut self, now: ClusterTime) -> impl Iterator<Item = SeatId> + use<> {
        if std::mem::take(&mut self.has_answered) {
            self.heard = now;
        }
        let is_over = self.since.is_some() && !self.has_reason(now);
        let released = is_over.then(|| self.begin_anew());
        released.into_iter().flat_map(BTreeMap::into_keys)
    }

    /// Those of the seats that want something which are offered nothing for now. `offered` is what
    /// turns under way may come to hold.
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
            } else if !self.has_reason(now) {
                self.forget(&seat.id);
            } else if self.takes_its_part(state, seat, offered) {
                self.forget(&seat.id);
                modest.push(seat);
            } else {
                self.since.get_or_insert(now);
                self.first = self.first.max(ranks_of(state, seat).max());
                self.is_owed |= owed_to(state, &seat.id) != Resources::default();
                self.join(state, &seat.id);
                waiting.insert(&seat.id);
            }
        }
        for seat in modest {
            if self.is_owed || ranks_of(state, seat).any(|rank| Some(rank) < self.first) {
                self.join(state, &seat.id);
                waiting.insert(&seat.id);
            }
        }
        waiting
    }

    /// Takes what a seat wants out of what is free, if that is no more than its part.
    fn takes_its_part(&mut self, state: &State, seat: &Seat, offered: &Resources) -> bool {
        let weight = weight_of(state, &seat.id);
        let known = self.sharers.get(&seat.id).copied();
        let weights = self.weights - known.unwrap_or(0) + weight;
        let free = self.free.get_or_insert_with(|| state.free().minus(offered));
        let parts = free.minus(&self.guaranteed).times(weight);
        let mut wanted = Resources::default();
        let is_within = seat.demand.len() <= MOST_ADDED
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
        let before = self.sharers.insert(seat.clone(), weight);
        self.weights = self.weights - before.unwrap_or(0) + weight;
    }

    /// Notes that a seat wants nothing more, or waits for nobody.
    pub(super) fn forget(&mut self, seat: &SeatId) {
        self.weights -= self.sharers.remove(seat).unwrap_or(0);
        self.next_parts.remove(seat);
    }

    /// Notes when the next part is looked at of what a seat wants.
    pub(super) fn put_off(&mut self, seat: &SeatId, until: ClusterTime) {
        self.next_parts.insert(seat.clone(), until);
    }

    /// When the next part is looked at of what a seat wants, where that is not now.
    pub(super) fn next_part(&self, seat: &SeatId, now: ClusterTime) -> Option<ClusterTime> {
        let next_part = self.next_parts.get(seat).copied();
        next_part.filter(|until| *until > now)
    }

    /// Until when at the latest a seat that wants something is offered nothing.
    pub(super) fn until(&self, seat: &SeatId, now: ClusterTime) -> Option<ClusterTime> {
        let others = self.next().filter(|_| self.sharers.contains_key(seat));
        self.next_part(seat, now).max(others)
    }

    /// Forgets seats that are gone.
    pub(super) fn retain(&mut self, is_there: impl Fn(&SeatId) -> bool) {
        self.sharers.retain(|seat, _| is_there(seat));
        self.weights = self.sharers.values().sum();
        self.next_parts.retain(|seat, _| is_there(seat));
    }
}

/// How much the namespace of a seat weighs.
fn weight_of(state: &State, seat: &SeatId) -> u64 {
    let weight = state.weight_of(seat.namespace.as_str());
    weight.max(1).into()
}

/// What the namespaces around a seat are guaranteed and do not have.
fn owed_to(state: &State, seat: &SeatId) -> Resources {
    let owed = seat.namespace.around().filter_map(|path| {
        let sure = state.declared(path)?.guarantee.to_resources();
        Some(sure.minus(&state.held_in(path)))
    });
    owed.fold(Resources::default(), |sum, more| sum.plus(&more))
}

/// The priorities of what a seat wants.
fn ranks_of<'a>(state: &'a State, seat: &'a Seat) -> impl Iterator<Item = Priority> + 'a {
    let rows = seat.demand.iter().take(MOST_ADDED);
    rows.map(|row| state.priority_of(row.workload, row.template))
}
