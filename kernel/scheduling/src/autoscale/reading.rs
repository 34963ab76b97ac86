//! The value of one metric, and the count that it calls for.

use kelson_model::autoscale::{ScaleInput, ScaleMetric};

/// Measurement error must not add a task to a load that is an exact multiple of the target.
const TOLERANCE_PERCENT: u64 = 2;

/// A metric's total over all tasks, in thousandths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reading {
    /// The metric.
    pub metric: ScaleMetric,
    /// The load that is certain, if any was measured. Only this adds tasks.
    pub value: Option<u64>,
    /// The most that the load may be. The tasks that it would need are not removed.
    pub upper_bound: u64,
    /// The target per task.
    pub target: u64,
    /// Why measurements are missing.
    pub error: Option<String>,
}

impl Reading {
    /// A complete measurement.
    pub fn exact(metric: ScaleMetric, value: u64, target: u64) -> Self {
        Self {
            metric,
            value: Some(value),
            upper_bound: value,
            target,
            error: None,
        }
    }

    /// No measurement, which holds the count.
    pub fn unknown(metric: ScaleMetric) -> Self {
        Self {
            metric,
            value: None,
            upper_bound: u64::MAX,
            target: 1,
            error: None,
        }
    }

    /// Marks the reading as incomplete if there is an error.
    #[must_use]
    pub fn with_error(self, error: Option<String>) -> Self {
        match error {
            Some(_) => Self {
                upper_bound: u64::MAX,
                error,
                ..self
            },
            None => self,
        }
    }

    pub(super) fn input(&self) -> Option<ScaleInput> {
        let value = self.value?;
        Some(ScaleInput {
            metric: self.metric,
            value,
            target: self.target,
            wanted: self.tasks_for(value),
        })
    }

    pub(super) fn tasks_for(&self, load: u64) -> u32 {
        if load == u64::MAX {
            return u32::MAX;
        }
        let target = self.target.max(1);
        let needs_another = load % target > load / 100 * TOLERANCE_PERCENT;
        u32::try_from(load / target + u64::from(needs_another)).unwrap_or(u32::MAX)
    }
}

/// `value * numerator / denominator`, saturating.
pub(super) fn prorate(value: u64, numerator: u64, denominator: u64) -> u64 {
    let exact = u128::from(value) * u128::from(numerator) / u128::from(denominator.max(1));
    u64::try_from(exact).unwrap_or(u64::MAX)
}

/// A saturating sum, since samples come from agents.
pub(super) fn total(values: impl Iterator<Item = u64>) -> u64 {
    values.fold(0, u64::saturating_add)
}
