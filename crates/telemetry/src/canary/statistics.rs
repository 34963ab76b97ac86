//! Sequential likelihood-ratio tests for the difference of two error rates or two mean latencies.
//!
//! *Assumes:* requests within a stratum are independent. `comparison.rs` guards against bursts.

use crate::figures::{LATENCY_BOUNDS_MICROS, Outcome, Requests};

/// The requests of the canary and of the baseline in one period.
pub(super) type Stratum = [Requests; 2];

/// A smaller increase of the mean latency is always tolerated: placement alone can cause it.
const LATENCY_FLOOR_MICROS: f64 = 10_000.0;
/// The sample size up to which all looks share the first part of the error probability.
const FIRST_EPOCH: f64 = 100.0;

/// What is compared, with its tolerated increase.
#[derive(Debug, Clone, Copy)]
pub(super) enum Metric {
    /// An absolute increase.
    ErrorRate(f64),
    /// An increase relative to the baseline's mean.
    Latency(f64),
}

impl Metric {
    /// The mean per request, and its variance.
    fn moments(self, requests: &Requests) -> (f64, f64) {
        let total = requests.total().max(1) as f64;
        match self {
            Self::ErrorRate(_) => {
                let rate = requests.count(Outcome::is_failure) as f64 / total;
                (rate, rate * (1.0 - rate))
            }
            // The buckets are too wide to compare quantiles, but the mean is exact. The farther
            // edge of each bucket gives an upper bound of the variance.
            Self::Latency(_) => {
                let mean = requests.latency_micros as f64 / total;
                let (mut squares, mut lower) = (0.0, 0.0);
                for (index, count) in requests.latencies.iter().enumerate() {
                    let (count, bound) = (*count as f64, LATENCY_BOUNDS_MICROS.get(index));
                    let upper = bound.map_or(mean * total / count.max(1.0), |it| *it as f64);
                    squares += count * (upper - mean).max(mean - lower).powi(2);
                    lower = upper;
                }
                (mean, squares / total)
            }
        }
    }
}

/// One version's weighted mean.
#[derive(Debug, Clone, Copy, Default)]
struct Estimate {
    mean: f64,
    /// The variance of that mean.
    variance: f64,
    /// The effective sample size.
    size: f64,
}

impl Estimate {
    fn binomial_log_likelihood(self, rate: f64) -> f64 {
        let rate = rate.clamp(1e-12, 1.0 - 1e-12);
        self.size * (self.mean * rate.ln() + (1.0 - self.mean) * (1.0 - rate).ln())
    }
}

/// One metric of both versions. Margins are multiples of its tolerance.
#[derive(Debug, Clone, Copy)]
pub(super) struct Difference {
    metric: Metric,
    canary: Estimate,
    baseline: Estimate,
}

impl Difference {
    /// Gives both versions the same Mantel-Haenszel weights, so that an outage of a shared
    /// dependency cancels out even if the canary's share of the traffic changes.
    pub(super) fn of(metric: Metric, strata: &[Stratum]) -> Self {
        let weight = |stratum: &Stratum| {
            let [canary, baseline] = stratum.each_ref().map(|it| it.total() as f64);
            canary * baseline / (canary + baseline).max(1.0)
        };
        let total: f64 = strata.iter().map(weight).sum();
        let mut sums = [(Estimate::default(), 0.0_f64); 2];
        for stratum in strata.iter().filter(|it| weight(it) > 0.0) {
            let share = weight(stratum) / total;
            for ((estimate, inverse_size), requests) in sums.iter_mut().zip(stratum) {
                let (mean, variance) = metric.moments(requests);
                let scale = share * share / requests.total() as f64;
                *inverse_size += scale;
                estimate.mean += share * mean;
                estimate.variance += scale * variance;
                estimate.size = inverse_size.recip();
            }
        }
        let [(canary, _), (baseline, _)] = sums;
        Self {
            metric,
            canary,
            baseline,
        }
    }

    /// By how much the observed increase exceeds a margin.
    pub(super) fn excess(self, margin: f64) -> f64 {
        let tolerance = match self.metric {
            Metric::ErrorRate(absolute) => absolute,
            Metric::Latency(relative) => (relative * self.baseline.mean).max(LATENCY_FLOOR_MICROS),
        };
        self.canary.mean - self.baseline.mean - margin * tolerance
    }

    /// Whether the data reject a true increase of exactly `margin`.
    ///
    /// During one doubling of the sample, the log-likelihood ratio of a true hypothesis exceeds
    /// `c` on one side with a probability of about `exp(-c)` at most. Doubling `k` spends
    /// `alpha / (k * (k + 1))`, and these sum to `alpha`, however often the test is repeated.
    pub(super) fn rejects(self, margin: f64, alpha: f64) -> bool {
        let size = self.canary.size.min(self.baseline.size);
        let epoch = 1.0 + (size / FIRST_EPOCH).max(1.0).log2();
        size > 0.0 && self.log_likelihood_ratio(margin) > (epoch * (epoch + 1.0) / alpha).ln()
    }

    fn log_likelihood_ratio(self, margin: f64) -> f64 {
        let (canary, baseline) = (self.canary, self.baseline);
        match self.metric {
            // A normal approximation would be wrong for the usual case of very few errors.
            Metric::ErrorRate(tolerance) => {
                let shift = (margin * tolerance).min(1.0);
                let joint = |new, old| {
                    canary.binomial_log_likelihood(new) + baseline.binomial_log_likelihood(old)
                };
                let constrained = maximum(|old| joint(old + shift, old), 1.0 - shift);
                joint(canary.mean, baseline.mean) - constrained
            }
            Metric::Latency(tolerance) => {
                let factor = 1.0 + margin * tolerance;
                let variance = canary.variance + factor.powi(2) * baseline.variance;
                self.excess(margin).powi(2) / (2.0 * variance)
            }
        }
    }
}

/// The maximum of a concave function between 0 and `high`, by ternary search.
fn maximum(function: impl Fn(f64) -> f64, mut high: f64) -> f64 {
    let mut low = 0.0;
    for _ in 0..64 {
        let third = (high - low) / 3.0;
        if function(low + third) < function(high - third) {
            low += third;
        } else {
            high -= third;
        }
    }
    function(low)
}
