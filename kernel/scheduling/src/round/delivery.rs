//! Decides which pending calls and messages a turn receives, isolating those that abort turns.
//!
//! *Flow:* normally all are delivered. After an abort with a delivery, the next turn gets none. If
//! there were several items, the messages and each call are then tried separately. A *poison* call,
//! which aborts a turn on its own, is retried with backoff and left out of other turns. If the
//! messages cause the abort, or no single item does, all delivery backs off. *Guarantees:* a poison
//! call blocks no other call and loses no message. A pending call is shown again after each turn
//! without it. *Limits:* poison calls count towards the limit of pending calls.

use std::collections::VecDeque;

use kelson_model::feature::Feature;
use kelson_model::id::{Digest, Index};
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::TurnError;
use kelson_state::State;
use kelson_state::record::Seat;

use super::PlannedTurn;
use super::memory::{INITIAL_BACKOFF, SeatBackoff};

/// Maximum number of consecutive aborted turns that received only messages.
const MAX_DELIVERY_ATTEMPTS: u32 = 8;

/// What is delivered to a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TurnDelivery {
    Nothing,
    Call(Index),
    Messages,
    /// Everything except poison calls.
    All,
}

/// The delivery state of one seat.
#[derive(Debug, Clone, Default)]
pub(super) struct DeliveryState {
    /// Whether the next turn receives nothing.
    skips_next: bool,
    /// Items to deliver separately, one per turn.
    trials: VecDeque<TurnDelivery>,
    /// Calls that aborted a turn on their own. The first is retried next.
    poison_calls: VecDeque<Index>,
    /// The backoff after aborts caused by one call.
    call_backoff: Option<SeatBackoff>,
    /// The backoff after aborts caused by messages.
    pub(super) message_backoff: Option<SeatBackoff>,
    /// The backoff after aborts with several items and no identified cause.
    batch_backoff: Option<SeatBackoff>,
    /// Whether a pending call was withheld from the last turn.
    has_withheld_call: bool,
}

impl DeliveryState {
    /// Clears all failures, and schedules the pending calls for delivery.
    pub(super) fn reset(&mut self, has_calls: bool) {
        *self = Self {
            has_withheld_call: has_calls || self.has_withheld_call || !self.poison_calls.is_empty(),
            ..Self::default()
        };
    }

    /// The backoffs that delay delivery.
    pub(super) fn pauses(&self) -> impl Iterator<Item = &SeatBackoff> {
        let all = [
            &self.call_backoff,
            &self.message_backoff,
            &self.batch_backoff,
        ];
        all.into_iter().flatten()
    }

    /// Whether all delivery is backing off, not only poison calls.
    pub(super) fn is_suspended(&self, now: ClusterTime) -> bool {
        let mut pauses = self.message_backoff.iter().chain(&self.batch_backoff);
        pauses.any(|pause| pause.until > now)
    }

    /// When the next delivery is due.
    pub(super) fn due_at(
        &self,
        seat: &Seat,
        component: &Digest,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        let trial = self.trials.front().map(|_| now);
        let again = self.poison_calls.front();
        let again = again.map(|_| backoff_end(&self.call_backoff, component, now));
        let all = (self.has_withheld_call || self.has_deliverable(seat))
            .then(|| self.all_at(component, now));
        [trial, again, all].into_iter().flatten().min()
    }

    fn all_at(&self, component: &Digest, now: ClusterTime) -> ClusterTime {
        let messages = backoff_end(&self.message_backoff, component, now);
        messages.max(backoff_end(&self.batch_backoff, component, now))
    }

    /// Whether the seat has undelivered items other than poison calls.
    pub(super) fn has_deliverable(&self, seat: &Seat) -> bool {
        let mut calls = seat.calls.range(Index(seat.heard.0 + 1)..);
        seat.has_undelivered()
            && (!seat.messages.is_empty() || calls.any(|(at, _)| !self.poison_calls.contains(at)))
    }

    /// Chooses the delivery for the turn being planned.
    pub(super) fn next_delivery(
        &mut self,
        seat: &Seat,
        component: &Digest,
        now: ClusterTime,
    ) -> TurnDelivery {
        if self.pauses().any(|it| it.component != *component) {
            self.reset(false);
        }
        let waits = |at: &Index| seat.calls.get(at).is_some_and(|call| call.is_pending(now));
        self.poison_calls.retain(waits);
        self.call_backoff.take_if(|_| self.poison_calls.is_empty());
        self.message_backoff.take_if(|_| seat.messages.is_empty());
        self.has_withheld_call =
            (seat.pending_calls(now)).any(|(at, _)| !self.poison_calls.contains(&at));
        let again = self.poison_calls.front();
        let again = again.filter(|_| backoff_end(&self.call_backoff, component, now) <= now);
        match (std::mem::take(&mut self.skips_next), self.trials.front()) {
            (false, Some(trial)) => *trial,
            (false, None) if let Some(call) = again => TurnDelivery::Call(*call),
            (false, None) if self.all_at(component, now) <= now => {
                self.has_withheld_call = false;
                TurnDelivery::All
            }
            _ => TurnDelivery::Nothing,
        }
    }

    /// Whether a delivery includes a call.
    pub(super) fn shows(&self, delivery: TurnDelivery, call: Index) -> bool {
        delivery == TurnDelivery::Call(call)
            || (delivery == TurnDelivery::All && !self.poison_calls.contains(&call))
    }

    /// Whether the messages have failed so often that they are dropped. Calls time out instead.
    pub(super) fn drops_messages(&self) -> bool {
        let pause = self.message_backoff.as_ref();
        pause.is_some_and(|it| it.failures >= MAX_DELIVERY_ATTEMPTS)
    }

    /// The last log entry whose messages the next turn consumes; `None` for all.
    ///
    /// Each abort quarters the batch. Messages that exceed a limit only together then get through,
    /// and giving up drops those of one entry.
    pub(super) fn batch_end(&self, state: &State, seat: &Seat) -> Option<Index> {
        let whole = seat.delivery_cutoff();
        let pause = self.message_backoff.as_ref();
        let Some(pause) = pause.filter(|_| state.has(Feature::WorkloadIsolation)) else {
            return whole.filter(|_| !self.drops_messages());
        };
        let entries = || seat.messages.range(..=whole.unwrap_or(state.index));
        let last =
            entries().count().saturating_sub(1) >> (2 * pause.failures.min(MAX_DELIVERY_ATTEMPTS));
        entries().nth(last).map(|(at, _)| *at)
    }

    pub(super) fn turn_aborted(&mut self, turn: &PlannedTurn, error: &TurnError, now: ClusterTime) {
        self.trials.pop_front_if(|trial| *trial == turn.delivery);
        let messages = turn
            .request
            .messages
            .first()
            .map(|_| TurnDelivery::Messages);
        let calls = turn
            .request
            .calls
            .iter()
            .map(|call| TurnDelivery::Call(call.id));
        let delivery: Vec<TurnDelivery> = messages.into_iter().chain(calls).collect();
        let pause = match *delivery {
            [] => return,
            [TurnDelivery::Call(call)] => {
                if self
                    .poison_calls
                    .pop_front_if(|first| *first == call)
                    .is_some()
                {
                    self.poison_calls.push_back(call);
                } else {
                    // The abort may have had another cause, and the other poison calls' backoff is
                    // long.
                    if turn.delivery == TurnDelivery::All && !self.poison_calls.is_empty() {
                        self.trials.push_back(TurnDelivery::Call(call));
                    }
                    self.poison_calls.push_front(call);
                    self.batch_backoff = None;
                }
                &mut self.call_backoff
            }
            [_] => {
                self.batch_backoff = None;
                &mut self.message_backoff
            }
            _ => {
                self.trials = delivery.into();
                &mut self.batch_backoff
            }
        };
        // Long enough that the turn without a delivery comes first.
        let from = now.after(INITIAL_BACKOFF);
        *pause = Some(SeatBackoff::after(pause.take(), turn, error, from));
        self.skips_next = true;
    }

    pub(super) fn turn_succeeded(&mut self, turn: &PlannedTurn) {
        self.trials.pop_front_if(|trial| *trial == turn.delivery);
        self.poison_calls
            .retain(|call| TurnDelivery::Call(*call) != turn.delivery);
        self.call_backoff.take_if(|_| self.poison_calls.is_empty());
        self.message_backoff
            .take_if(|_| turn.delivered_until > Index(0));
        self.batch_backoff
            .take_if(|_| turn.delivery == TurnDelivery::All);
    }
}

/// When a backoff ends; now if it belongs to another component.
fn backoff_end(pause: &Option<SeatBackoff>, component: &Digest, now: ClusterTime) -> ClusterTime {
    let own = pause.as_ref().filter(|it| it.component == *component);
    own.map_or(now, |it| it.until.max(now))
}
