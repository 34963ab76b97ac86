//! Decides whether a canary is worse than its baseline.
//!
//! *Guarantees*, for each metric and over any number of looks: an increase of at most half the
//! tolerance fails with a probability below 1 %, and one of at least twice the tolerance passes
//! with a probability below 5 %. Between the two, the observed increase decides, so that the test
//! ends. One bad interval cannot fail a canary.

use std::fmt;

use serde::Deserialize;

use super::statistics::{Difference, Metric, Stratum};
use super::traffic::{Traffic, add_pair};
use crate::figures::{Outcome, Requests};

const FALSE_FAILURE: f64 = 0.01;
const FALSE_PASS: f64 = 0.05;
/// Intervals are joined until each version has this many requests.
const MIN_STRATUM: u64 = 10;
/// Caches and JIT compilers get this long before latency can fail a canary.
const MIN_LATENCY_SECONDS: u64 = 60;

/// How much worse a canary may be.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tolerances {
    /// The absolute increase of the error rate, in parts per million.
    pub error_rate_ppm: u32,
    /// The relative increase of the mean latency, in parts per million.
    pub latency_ppm: u32,
    /// The requests that each version needs for any verdict.
    pub min_requests: u64,
}

/// The result of one look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// A version has fewer than the minimum of requests.
    TooFewRequests,
    /// The evidence is not yet sufficient either way.
    Undecided,
    /// Both metrics are within their tolerances.
    Acceptable,
    /// The error rate is too high.
    MoreErrors,
    /// The latency is too high.
    Slower,
}

/// The requests of both versions. It displays as the evidence for a finding.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    strata: Vec<Stratum>,
    totals: Stratum,
}

impl Comparison {
    /// Groups the merged answers of all nodes into strata.
    pub fn new(traffic: &Traffic) -> Self {
        let (mut comparison, mut open) = (Self::default(), Stratum::default());
        for pair in traffic.0.values() {
            add_pair(&mut comparison.totals, pair);
            add_pair(&mut open, pair);
            if open.iter().all(|it| it.total() >= MIN_STRATUM) {
                comparison.strata.push(std::mem::take(&mut open));
            }
        }
        if open.iter().all(|it| it.total() > 0) {
            comparison.strata.push(open);
        }
        comparison
    }

    /// The number of requests of the version that has fewer.
    pub fn sample_size(&self) -> u64 {
        self.totals.iter().map(Requests::total).min().unwrap_or(0)
    }

    /// Tests both metrics, which were observed for `seconds`.
    pub fn finding(&self, tolerances: Tolerances, seconds: u64) -> Finding {
        let errors = Metric::ErrorRate(f64::from(tolerances.error_rate_ppm) / 1e6);
        let latency = Metric::Latency(f64::from(tolerances.latency_ppm) / 1e6);
        if self.sample_size() < tolerances.min_requests {
            Finding::TooFewRequests
        } else if self.fails(errors) {
            Finding::MoreErrors
        } else if seconds >= MIN_LATENCY_SECONDS && self.fails(latency) {
            Finding::Slower
        } else if self.passes(errors) && self.passes(latency) {
            Finding::Acceptable
        } else {
            Finding::Undecided
        }
    }

    /// The increase must also show in the newer half, which excludes a cold start, and without any
    /// one stratum, which excludes a single burst.
    fn fails(&self, metric: Metric) -> bool {
        let exceeds = |strata: &[Stratum]| Difference::of(metric, strata).excess(1.0) > 0.0;
        let (_, newer) = self.strata.split_at(self.strata.len() / 2);
        is_worse(metric, &self.strata)
            && exceeds(newer)
            && (0..self.strata.len()).all(|index| {
                let mut others = self.strata.clone();
                others.remove(index);
                exceeds(&others)
            })
    }

    /// A long good period must not hide a regression that has just begun.
    fn passes(&self, metric: Metric) -> bool {
        let overall = Difference::of(metric, &self.strata);
        let (_, latest) = self.strata.split_at(self.strata.len().saturating_sub(2));
        overall.excess(1.0) <= 0.0 && overall.rejects(2.0, FALSE_PASS) && !is_worse(metric, latest)
    }
}

fn is_worse(metric: Metric, strata: &[Stratum]) -> bool {
    let difference = Difference::of(metric, strata);
    difference.excess(1.0) > 0.0 && difference.rejects(0.5, FALSE_FAILURE)
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [canary, baseline] = self.totals.each_ref().map(describe);
        write!(f, "new: {canary}; old: {baseline}")
    }
}

fn describe(requests: &Requests) -> String {
    let (failed, total) = (requests.count(Outcome::is_failure), requests.total());
    if total == 0 {
        return "no requests".to_owned();
    }
    let percent = 100.0 * failed as f64 / total as f64;
    let mean = requests.latency_micros as f64 / 1e3 / total as f64;
    let [p50, p99] = [0.5, 0.99].map(|it| requests.latency_ms(it).unwrap_or(0.0));
    format!(
        "{failed} of {total} requests failed ({percent:.2}%), \
         mean {mean:.1} ms, p50 {p50:.1} ms, p99 {p99:.1} ms"
    )
}
