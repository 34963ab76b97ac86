//! One figure of a workload: what was measured, its distribution, and its baseline.

use serde::{Deserialize, Serialize, Serializer};

use crate::series::Series;

/// One thing that was measured.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Measure {
    /// A short description.
    pub name: String,
    /// The unit, `ms` by default.
    pub unit: String,
    /// How many samples.
    pub samples: usize,
    /// The median.
    #[serde(serialize_with = "short")]
    pub p50: f64,
    /// The 99th percentile; with fewer than 100 samples, the maximum.
    #[serde(serialize_with = "short")]
    pub p99: f64,
    /// The largest.
    #[serde(serialize_with = "short")]
    pub max: f64,
    /// The sequential rate per second at the median; only for durations.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "short_maybe"
    )]
    pub rate: Option<f64>,
    /// Its goals.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub goals: Vec<Goal>,
    /// How it compares with the reference of the same run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ratio: Option<Ratio>,
}

/// A goal. Missing it fails no test.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Goal {
    /// The figure that it bounds.
    pub of: Figure,
    /// In the measure's unit, or a ratio.
    #[serde(flatten)]
    pub bound: Bound,
    /// Whether it was reached.
    pub is_reached: bool,
}

/// A figure of a measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Figure {
    /// The median.
    P50,
    /// The 99th percentile.
    P99,
    /// The median relative to the baseline's.
    Ratio,
}

/// An inclusive limit.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Bound {
    /// An upper limit.
    AtMost(#[serde(serialize_with = "short")] f64),
    /// A lower limit.
    AtLeast(#[serde(serialize_with = "short")] f64),
}

/// How many times the reference's median the median is.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ratio {
    /// What the reference is.
    pub to: String,
    /// The ratio.
    #[serde(serialize_with = "short")]
    pub value: f64,
}

impl Measure {
    /// Summarizes samples of milliseconds.
    #[must_use]
    pub fn of(name: impl Into<String>, series: &Series) -> Measure {
        let p50 = series.p50();
        Measure {
            rate: (p50 > 0.0).then(|| 1e3 / p50),
            ..Self::of_unit(name, "ms", series)
        }
    }

    /// Summarizes samples of another unit.
    #[must_use]
    pub fn of_unit(name: impl Into<String>, unit: &str, series: &Series) -> Measure {
        Measure {
            name: name.into(),
            unit: unit.to_owned(),
            samples: series.values().len(),
            p50: series.p50(),
            p99: series.percentile(99),
            max: series.max(),
            rate: None,
            goals: Vec::new(),
            ratio: None,
        }
    }

    /// Adds a goal for `p50`.
    #[must_use]
    pub fn p50_at_most(self, at_most: f64) -> Measure {
        self.goal(Figure::P50, Bound::AtMost(at_most))
    }

    /// Adds a goal for `p99`.
    #[must_use]
    pub fn p99_at_most(self, at_most: f64) -> Measure {
        self.goal(Figure::P99, Bound::AtMost(at_most))
    }

    /// Adds an upper goal for the ratio that [`Measure::against`] has set, if any.
    #[must_use]
    pub fn ratio_at_most(self, at_most: f64) -> Measure {
        self.goal(Figure::Ratio, Bound::AtMost(at_most))
    }

    /// Adds a lower goal for the ratio that [`Measure::against`] has set, if any.
    #[must_use]
    pub fn ratio_at_least(self, at_least: f64) -> Measure {
        self.goal(Figure::Ratio, Bound::AtLeast(at_least))
    }

    /// The median that would just reach the first goal that depends on it.
    pub(crate) fn median_goal(&self) -> Option<f64> {
        self.goals.iter().find_map(|goal| {
            let (Bound::AtMost(bound) | Bound::AtLeast(bound)) = goal.bound;
            match goal.of {
                Figure::P50 => Some(bound),
                Figure::P99 => None,
                Figure::Ratio => Some(bound * self.p50 / self.ratio.as_ref()?.value),
            }
        })
    }

    /// Compares it with a reference of the same run and unit.
    #[must_use]
    pub fn against(mut self, reference: &Measure) -> Measure {
        self.ratio = (reference.p50 > 0.0).then(|| Ratio {
            to: reference.name.clone(),
            value: self.p50 / reference.p50,
        });
        self
    }

    fn goal(mut self, of: Figure, bound: Bound) -> Measure {
        let value = match of {
            Figure::P50 => Some(self.p50),
            Figure::P99 => Some(self.p99),
            Figure::Ratio => self.ratio.as_ref().map(|it| it.value),
        };
        self.goals.extend(value.map(|value| Goal {
            of,
            bound,
            is_reached: match bound {
                Bound::AtMost(bound) => value <= bound,
                Bound::AtLeast(bound) => value >= bound,
            },
        }));
        self
    }
}

/// A measurement has at most four significant digits.
fn short<S: Serializer>(value: &f64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(rounded(*value))
}

#[expect(clippy::ref_option, reason = "the signature that serde asks for")]
fn short_maybe<S: Serializer>(value: &Option<f64>, serializer: S) -> Result<S::Ok, S::Error> {
    match value {
        Some(value) => short(value, serializer),
        None => serializer.serialize_none(),
    }
}

/// With four digits.
pub(crate) fn rounded(value: f64) -> f64 {
    if value == 0.0 || !value.is_finite() {
        return 0.0;
    }
    let scale = 10_f64.powf(3.0 - value.abs().log10().floor());
    (value * scale).round() / scale
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_measure_knows_its_goals_and_its_ratio() {
        let of = |name, value| Measure::of(name, &[value].into_iter().collect());
        let measure = of("slow", 12.5)
            .p50_at_most(10.0)
            .p99_at_most(20.0)
            .against(&of("fast", 2.5))
            .ratio_at_most(4.0)
            .ratio_at_least(4.0);
        let reached: Vec<bool> = measure.goals.iter().map(|goal| goal.is_reached).collect();
        assert_eq!(reached, [false, true, false, true]);
        assert_eq!(measure.ratio.clone().unwrap().value, 5.0);
        assert_eq!(measure.rate, Some(80.0));
        assert_eq!(of("none", 0.0).rate, None);
    }

    #[test]
    fn figures_are_written_with_four_digits() {
        let values = [0.123_456, 1.0, 123_456.0, 0.0, f64::NAN].map(rounded);
        assert_eq!(values, [0.1235, 1.0, 123_500.0, 0.0, 0.0]);
    }
}
