//! Meters the host functions that a guest calls. Copying rows consumes no instruction fuel, so
//! without a charge a guest could keep the host busy with little code of its own. The charge is in
//! fuel units and depends only on the calls, so it is deterministic.

use crate::call_error::ApiViolation;

/// The fixed cost of a host call.
const CALL_COST: u64 = 100;
/// Bytes copied per unit.
const BYTES_PER_UNIT: u64 = 4;

/// The host work budget of one guest call.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    budget: u64,
    used: u64,
}

impl Meter {
    /// Creates a meter with `budget` units.
    pub(crate) fn new(budget: u64) -> Self {
        Self { budget, used: 0 }
    }

    /// Charges one call that moves about `bytes`.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), ApiViolation> {
        let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
        self.charge_units(CALL_COST + bytes / BYTES_PER_UNIT)
    }

    /// Charges work other than copying.
    pub(crate) fn charge_units(&mut self, units: u64) -> Result<(), ApiViolation> {
        self.used = self.used.saturating_add(units);
        if self.used > self.budget {
            return Err(ApiViolation::OutOfWork);
        }
        Ok(())
    }

    /// Charges `cost` units for each of `items`.
    pub(crate) fn charge_each(&mut self, items: usize, cost: u64) -> Result<(), ApiViolation> {
        let items = u64::try_from(items).unwrap_or(u64::MAX);
        self.charge_units(items.saturating_mul(cost))
    }

    /// The total budget.
    pub(crate) fn budget(&self) -> u64 {
        self.budget
    }

    /// The units charged so far.
    pub(crate) fn used(&self) -> u64 {
        self.used
    }
}
