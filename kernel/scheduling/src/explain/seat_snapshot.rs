//! A snapshot of the leader's in-memory state for an object's seat. Rounds wait only while it is
//! taken, not while the explanation scans agents and tasks.

use kelson_model::object::ObjectKey;
use kelson_model::time::ClusterTime;
use kelson_scheduler_api::{Demand, RefusalRow};
use kelson_state::State;

use crate::allocator::Declines;
use crate::round::{RoundMemory, SeatBackoff, TurnEligibility};

/// The part of the round memory that an explanation needs.
#[derive(Default)]
pub struct SeatSnapshot {
    pub(super) pause: Option<SeatBackoff>,
    pub(super) delivery_backoff: Option<SeatBackoff>,
    pub(super) eligibility: Option<TurnEligibility>,
    /// A launch of the object that was refused within the last minute.
    pub(super) refused: Option<RefusalRow>,
    /// The demand with precedence, and its expiry.
    pub(super) precedence: Option<(Demand, ClusterTime)>,
    pub(super) declined: Option<Box<dyn Declines + Send>>,
}

impl SeatSnapshot {
    /// Captures the data for an object; empty if it has no seat.
    pub fn capture(state: &State, memory: &RoundMemory, key: &ObjectKey, now: ClusterTime) -> Self {
        let Some(seat) = state.seat_of(key) else {
            return Self::default();
        };
        let workload = state.objects.get(key).and_then(|object| object.workload);
        let refused = workload.and_then(|it| memory.refused_launch(&seat, it, now));
        let precedence = memory.precedence_holder();
        Self {
            pause: memory.pauses().get(&seat).cloned(),
            delivery_backoff: memory.delivery_failure(state, &seat).cloned(),
            eligibility: Some(memory.eligibility(state, &seat, now)),
            refused: refused.cloned(),
            precedence: precedence.map(|(demand, until)| (demand.clone(), until)),
            declined: memory.declined_snapshot(state, &seat),
        }
    }
}
