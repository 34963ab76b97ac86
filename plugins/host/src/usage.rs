//! Accumulates the resource usage of each seat's turns, for reporting.

use std::collections::BTreeMap;
use std::time::Duration;

use kelson_model::framework::SeatUsage;
use kelson_scheduler_api::{SeatId, TurnRequest};
use parking_lot::{Mutex, MutexGuard};

use crate::limits;

/// The resource usage of one turn.
#[derive(Debug, Default)]
pub(crate) struct TurnUsage {
    pub(crate) is_restored: bool,
    /// `None` if the turn was aborted.
    pub(crate) fuel: Option<u64>,
    pub(crate) memory: usize,
}

/// The usage of all seats. At the limit, a new seat evicts another.
#[derive(Debug, Default)]
pub(crate) struct Usage(Mutex<BTreeMap<SeatId, SeatUsage>>);

impl Usage {
    fn seats(&self) -> MutexGuard<'_, BTreeMap<SeatId, SeatUsage>> {
        self.0.lock()
    }

    pub(crate) fn add(&self, request: &TurnRequest, used: &TurnUsage, took: Duration) {
        let number = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let mut seats = self.seats();
        if seats.len() >= limits::USAGE_SEATS && !seats.contains_key(&request.seat) {
            seats.pop_last();
        }
        let usage = seats.entry(request.seat.clone()).or_default();
        let fuel = used.fuel.unwrap_or(0);
        usage.turns += 1;
        usage.void += u64::from(used.fuel.is_none());
        usage.restores += u64::from(used.is_restored);
        usage.refusals += number(request.refusals.len());
        usage.fuel = usage.fuel.saturating_add(fuel);
        usage.most_fuel = usage.most_fuel.max(fuel);
        usage.micros += u64::try_from(took.as_micros()).unwrap_or(0);
        usage.memory = number(used.memory);
    }

    pub(crate) fn all(&self) -> Vec<(SeatId, SeatUsage)> {
        let mut all: Vec<_> = self.seats().clone().into_iter().collect();
        for (seat, usage) in &mut all {
            usage.seat = seat.to_string();
        }
        all
    }
}
