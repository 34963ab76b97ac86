//! Which of the calls and messages that wait a turn is told: all, unless one of them voids turns.
//!
//! *Flow:* after a void turn that was told something, the next is told nothing. If it was several
//! things, the messages and each call are then told alone. A call that voids a turn alone is tried
//! again ever later, and stands in no other turn. Where the messages do, or nothing does alone, all
//! is told ever later. *Guarantees:* a call over which a scheduler trips keeps no other call from
//! it, and costs it no message; a call that waits is shown again after each turn without it.
//! *Caveats:* guilty calls count among the most that may wait.

use std::collections::VecDeque;

use kelson_model::id::{Digest, Index};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::TurnFault;
use kelson_state::State;
use kelson_state::command::IsolateWorkload;
use kelson_state::record::Seat;

use super::PlannedTurn;
use super::memory::{FIRST_PAUSE, Pause};

/// How many turns in a row may be void that were told messages and no call.
const MOST_HEARINGS: u32 = 8;

/// What a turn is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Told {
    Nothing,
    Call(Index),
    Messages,
    /// All but the guilty calls.
    All,
}

/// How a seat hears.
#[derive(Debug, Clone, Default)]
pub(super) struct Hearing {
    /// The next turn is told nothing.
    is_hushed: bool,
    /// What is told alone, turn by turn.
    trials: VecDeque<Told>,
    /// Calls that have voided a turn alone; the first is tried next.
    guilty: VecDeque<Index>,
    /// After turns that were void over one call.
    over_call: Option<Pause>,
    /// After those that were over messages.
    pub(super) over_messages: Option<Pause>,
    /// After those that were over several things, of which none has been found guilty.
    over_several: Option<Pause>,
    /// A call waits that the last turn was not shown.
    is_owed: bool,
}

impl Hearing {
    /// Forgets all faults, and has the calls that wait shown.
    pub(super) fn begin_anew(&mut self, has_calls: bool) {
        *self = Self {
            is_owed: has_calls || self.is_owed || !self.guilty.is_empty(),
            ..Self::default()
        };
    }

    /// Why something is kept back.
    pub(super) fn pauses(&self) -> impl Iterator<Item = &Pause> {
        let all = [&self.over_call, &self.over_messages, &self.over_several];
        all.into_iter().flatten()
    }

    /// Whether all is kept back, and not only guilty calls.
    pub(super) fn is_deaf(&self, now: ClusterTime) -> bool {
        let mut pauses = self.over_messages.iter().chain(&self.over_several);
        pauses.any(|pause| pause.until > now)
    }

    /// When the seat is to be told something.
    pub(super) fn due_at(
        &self,
        seat: &Seat,
        component: &Digest,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let trial = self.trials.front().map(|_| now);
        let again = self.guilty.front();
        let again = again.map(|_| end(&self.over_call, component, now));
        let all = (self.is_owed || self.has_news(seat)).then(|| self.all_at(component, now));
        [trial, again, all].into_iter().flatten().min()
    }

    fn all_at(&self, component: &Digest, now: ClusterTime) -> ClusterTime {
        let messages = end(&self.over_messages, component, now);
        messages.max(end(&self.over_several, component, now))
    }

    /// Whether something but guilty calls was said to the seat that it has not heard.
    pub(super) fn has_news(&self, seat: &Seat) -> bool {
        let mut calls = seat.calls.range(Index(seat.heard.0 + 1)..);
        seat.is_called()
            && (!seat.messages.is_empty() || calls.any(|(at, _)| !self.guilty.contains(at)))
    }

    /// What the turn is told that is being planned.
    pub(super) fn tell(&mut self, seat: &Seat, component: &Digest, now: ClusterTime) -> Told {
        if self.pauses().any(|it| it.component != *component) {
            self.begin_anew(false);
        }
        let waits = |at: &Index| seat.calls.get(at).is_some_and(|call| call.waits(now));
        self.guilty.retain(waits);
        self.over_call.take_if(|_| self.guilty.is_empty());
        self.over_messages.take_if(|_| seat.messages.is_empty());
        self.is_owed = (seat.waiting_calls(now)).any(|(at, _)| !self.guilty.contains(&at));
        let again = self.guilty.front();
        let again = again.filter(|_| end(&self.over_call, component, now) <= now);
        match (std::mem::take(&mut self.is_hushed), self.trials.front()) {
            (false, Some(trial)) => *trial,
            (false, None) if let Some(call) = again => Told::Call(*call),
            (false, None) if self.all_at(component, now) <= now => {
                self.is_owed = false;
                Told::All
            }
            _ => Told::Nothing,
        }
    }

    /// Whether a turn that is told this is shown a call.
    pub(super) fn shows(&self, told: Told, call: Index) -> bool {
        told == Told::Call(call) || (told == Told::All && !self.guilty.contains(&call))
    }

    /// Whether the scheduler has failed so often over what its tasks have said so far that it never
    /// hears that. Calls end by themselves.
    pub(super) fn gives_up(&self) -> bool {
        let pause = self.over_messages.as_ref();
        pause.is_some_and(|it| it.failures >= MOST_HEARINGS)
    }

    /// The last log entry whose messages the next turn consumes; `None` for all.
    ///
    /// Each abort quarters the batch. Messages that exceed a limit only together then get through,
    /// and giving up drops those of one entry.
    pub(super) fn batch_end(&self, state: &State, seat: &Seat) -> Option<Index> {
        let whole = seat.told_until();
        let pause = self.over_messages.as_ref();
        let Some(pause) = pause.filter(|_| state.cluster_version >= IsolateWorkload::SINCE) else {
            return whole.filter(|_| !self.gives_up());
        };
        let entries = || seat.messages.range(..=whole.unwrap_or(state.index));
        let last = entries().count().saturating_sub(1) >> (2 * pause.failures.min(MOST_HEARINGS));
        entries().nth(last).map(|(at, _)| *at)
    }

    pub(super) fn turn_was_void(
        &mut self,
        turn: &PlannedTurn,
        fault: &TurnFault,
        now: ClusterTime,
    ) {
        self.trials.pop_front_if(|trial| *trial == turn.told);
        let messages = turn.request.messages.first().map(|_| Told::Messages);
        let calls = turn.request.calls.iter().map(|call| Told::Call(call.id));
        let told: Vec<Told> = messages.into_iter().chain(calls).collect();
        let pause = match *told {
            [] => return,
            [Told::Call(call)] => {
                if self.guilty.pop_front_if(|first| *first == call).is_some() {
                    self.guilty.push_back(call);
                } else {
                    // Its turn may have been void for another cause, and the others' pause is long.
                    if turn.told == Told::All && !self.guilty.is_empty() {
                        self.trials.push_back(Told::Call(call));
                    }
                    self.guilty.push_front(call);
                    self.over_several = None;
                }
                &mut self.over_call
            }
            [_] => {
                self.over_several = None;
                &mut self.over_messages
            }
            _ => {
                self.trials = told.into();
                &mut self.over_several
            }
        };
        // So long that the turn comes first which is told nothing.
        let from = now.after(FIRST_PAUSE);
        *pause = Some(Pause::after(pause.take(), turn, fault, from));
        self.is_hushed = true;
    }

    pub(super) fn turn_counted(&mut self, turn: &PlannedTurn) {
        self.trials.pop_front_if(|trial| *trial == turn.told);
        self.guilty.retain(|call| Told::Call(*call) != turn.told);
        self.over_call.take_if(|_| self.guilty.is_empty());
        self.over_messages.take_if(|_| turn.heard > Index(0));
        self.over_several.take_if(|_| turn.told == Told::All);
    }
}

/// When a pause is over, which that of another component is.
fn end(pause: &Option<Pause>, component: &Digest, now: ClusterTime) -> ClusterTime {
    let own = pause.as_ref().filter(|it| it.component == *component);
    own.map_or(now, |it| it.until.max(now))
}
