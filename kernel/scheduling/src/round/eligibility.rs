//! Decides whether a seat gets a turn now and why, or what it waits for.

use std::sync::Arc;

use kelson_model::id::{AgentId, Digest, Index, TaskId};
use kelson_model::object::ObjectKey;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::SeatId;
use kelson_state::record::Seat;
use kelson_state::{RowKey, SeatTombstone, State};

use super::memory::{AllocationVersion, RoundMemory, SeatBackoff, SeatMemory};
use crate::view::Changes;

/// A seat's eligibility for a turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TurnEligibility {
    /// Its framework has no active component.
    NoComponent,
    /// The leader is still loading its component.
    Loading,
    /// It has a turn in flight.
    InFlight {
        /// The turn's start, in cluster time.
        since: ClusterTime,
    },
    /// It is backing off after aborted turns.
    Paused {
        /// When it is tried again.
        until: ClusterTime,
    },
    /// It is backing off after consecutive full turns.
    Slowed {
        /// When it may run again.
        until: ClusterTime,
    },
    /// It has used up its budget of turns without an external cause.
    RateLimited {
        /// When the budget allows the next one.
        until: ClusterTime,
    },
    /// It gets a turn in the next round. If demand is the only reason, it needs an offer.
    Due(TurnReasons),
    /// It is up to date.
    Idle {
        /// When it is called even if nothing changes.
        until: Option<ClusterTime>,
    },
}

/// The reasons for a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TurnReasons {
    /// Rows that it has not seen, or a turn that is to be repeated.
    pub changes: bool,
    /// A requested wake-up is due.
    pub wake: bool,
    /// Operations of its last turn were rejected.
    pub refusals: bool,
    /// It has undelivered calls or messages.
    pub called: bool,
    /// Its backoff has ended.
    pub after_pause: bool,
    /// Its demand has not been allocated since it changed, capacity changed or other offers were
    /// released.
    pub demand: bool,
    /// Whether any reason has a cause other than the seat's own last turn.
    pub is_external: bool,
}

impl TurnReasons {
    /// Describes the reasons for users.
    pub fn describe(self) -> String {
        let phrases = [
            (self.changes, "it has unprocessed changes"),
            (self.wake, "it requested a wake-up"),
            (self.refusals, "an operation of its last turn was refused"),
            (self.called, "it has unread calls or messages"),
            (self.after_pause, "its backoff is over"),
            (self.demand, "there may be capacity for its demand"),
        ];
        let active: Vec<&str> = phrases
            .into_iter()
            .filter_map(|(stands, word)| stands.then_some(word))
            .collect();
        active.join("; ")
    }

    /// Whether there is a turn even without an offer.
    pub(super) fn is_certain(self) -> bool {
        self.changes || self.wake || self.refusals || self.called || self.after_pause
    }
}

impl RoundMemory {
    /// A seat's current eligibility. Changed rows and refusals must have been recorded first.
    pub fn eligibility(&self, state: &State, id: &SeatId, now: ClusterTime) -> TurnEligibility {
        let Some(seat) = state.seats.get(id) else {
            return TurnEligibility::Idle { until: None };
        };
        let component = state
            .frameworks
            .get(&id.framework)
            .and_then(|framework| framework.component.as_ref());
        let Some(component) = component else {
            return TurnEligibility::NoComponent;
        };
        if !self.has_component(component) {
            return TurnEligibility::Loading;
        }
        match self.seats.get(id) {
            Some(known) => self.eligibility_of(state, seat, component, known, now),
            None => self.eligibility_of(state, seat, component, &SeatMemory::default(), now),
        }
    }

    pub(super) fn eligibility_of(
        &self,
        state: &State,
        seat: &Seat,
        component: &Digest,
        known: &SeatMemory,
        now: ClusterTime,
    ) -> TurnEligibility {
        if let Some(flight) = &known.flight {
            return TurnEligibility::InFlight {
                since: flight.since,
            };
        }
        let pause = self.pauses.get(&seat.id);
        if let Some(until) = pause.and_then(|pause| active_until(pause, component, now)) {
            return TurnEligibility::Paused { until };
        }
        let full = known.full.as_ref().filter(|_| !self.is_unpaced);
        if let Some(until) = full.and_then(|full| full.active_until(component, now)) {
            return TurnEligibility::Slowed { until };
        }
        let wake = state.wakes_at(seat);
        let wake = wake.filter(|_| known.woken != Some(seat.turn_no));
        let refusals = known.refused.as_ref().map(|refused| refused.at);
        let called = known.delivery.due_at(seat, component, now);
        let certain = TurnReasons {
            changes: known.pending.is_some(),
            wake: wake.is_some_and(|at| at <= now),
            refusals: refusals.is_some_and(|at| at <= now),
            called: called.is_some_and(|at| at <= now),
            after_pause: pause.is_some(),
            ..TurnReasons::default()
        };
        let cut = AllocationVersion {
            capacity_version: state.capacity_version,
            release_count: self.release_count,
            demand: seat.demand_version,
        };
        let mut reasons = TurnReasons {
            demand: !seat.demand.is_empty()
                && (known.allocated_at != Some(cut) || certain.is_certain()),
            ..certain
        };
        if !reasons.is_certain() && !reasons.demand {
            let until = wake.into_iter().chain(refusals).chain(called).min();
            return TurnEligibility::Idle { until };
        }
        let has_new_capacity = reasons.demand
            && known
                .allocated_at
                .is_some_and(|known| known.capacity_version != cut.capacity_version);
        reasons.is_external = reasons.after_pause
            || reasons.called
            || has_new_capacity
            || known
                .pending
                .as_ref()
                .is_some_and(|changes| is_from_outside(state, seat, changes));
        let next = known.rate_limiter.next(now);
        if !reasons.is_external && next > now && !self.is_unpaced {
            return TurnEligibility::RateLimited { until: next };
        }
        TurnEligibility::Due(reasons)
    }
}

/// The end of a backoff; `None` if it has passed or belongs to another component.
fn active_until(pause: &SeatBackoff, component: &Digest, now: ClusterTime) -> Option<ClusterTime> {
    (pause.until > now && pause.component == *component).then_some(pause.until)
}

/// Whether some of these changes come from elsewhere than the seat's own last turn.
fn is_from_outside(state: &State, seat: &Seat, changes: &Changes) -> bool {
    let is_foreign = |tombstone: &SeatTombstone| matches!(tombstone, SeatTombstone::Workload(_));
    let is_own = |at: Option<Index>| at == Some(seat.said_at);
    let task = |id: &TaskId| {
        // A task deleted since is reported by its tombstone.
        let task = state.tasks.get(*id);
        task.is_none_or(|task| is_own(Some(task.changed())))
    };
    let agent = |id: &AgentId| is_own(state.changed_at(&RowKey::Agent(*id)));
    let object = |key: &ObjectKey| {
        let key = RowKey::Object(Arc::new(key.clone()));
        is_own(state.changed_at(&key))
    };
    changes.is_framework_new
        || changes.gone.iter().any(is_foreign)
        || !changes.tasks.iter().all(task)
        || !changes.objects.iter().all(object)
        || !changes.agents.iter().all(agent)
}
