//! Decides whether a canary is worse than its baseline.
//!
//! *Guarantees*, for each metric and over any number of looks: an increase of at most half the
//! tolerance fails with a probability below 1 %, and one of at least twice the tolerance passes
//! with a probability below 5 %. Between the two, the observed increase decides, so that the test
//! ends. One bad interval cannot fail a canary.
//!
//! A hung or very slow canary blocks its clients and may never reach the minimum of requests, so a
//! severe regression fails without it.

use std::fmt;

use serde::Deserialize;

use super::statistics::{Difference, Metric, Stratum};
use super::traffic::{Traffic, add_pair};
use crate::figures::{LATENCY_BOUNDS_MICROS, Outcome, Requests};

const FALSE_FAILURE: f64 = 0.01;
const FALSE_PASS: f64 = 0.05;
/// Intervals are joined until each version has this many requests.
const MIN_STRATUM: u64 = 10;
/// Caches and JIT compilers get this long before latency can fail a canary.
const MIN_LATENCY_SECONDS: u64 = 60;
/// A severe regression needs stronger evidence, so that it adds little to `FALSE_FAILURE`.
const SEVERE_FALSE_FAILURE: f64 = 0.001;
/// By how much a severe regression exceeds the tolerated error rate.
const SEVERE_ERROR_RATE: f64 = 0.2;
/// By how much a severe regression exceeds the tolerated mean latency.
const SEVERE_LATENCY_MICROS: f64 = 5e6;
/// The latency test is a normal approximation, which is unreliable for fewer requests.
const MIN_LATENCY_REQUESTS: u64 = 20;

/// How much worse a canary may be.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Tolerances {
    /// The absolute increase of the error rate, in parts per million.
    pub error_rate_ppm: u32,
    /// The relative increase of the mean latency, in parts per million.
    pub latency_ppm: u32,
    /// The requests that each version needs for a verdict, unless the regression is severe.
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
    /// The shortest periods in which both versions have requests.
    fine_strata: Vec<Stratum>,
    totals: Stratum,
}

impl Comparison {
    /// Groups the merged answers of all nodes into strata.
    pub fn new(traffic: &Traffic) -> Self {
        let mut totals = Stratum::default();
        for pair in traffic.0.values() {
            add_pair(&mut totals, pair);
        }
        Self {
            strata: stratify(traffic, MIN_STRATUM),
            fine_strata: stratify(traffic, 1),
            totals,
        }
    }

    /// The number of requests of both versions together.
    pub fn requests(&self) -> u64 {
        self.totals
            .iter()
            .map(Requests::total)
            .fold(0, u64::saturating_add)
    }

    /// Tests both metrics, which were observed for `seconds`.
    pub fn finding(&self, tolerances: Tolerances, seconds: u64) -> Finding {
        let errors = Metric::ErrorRate(f64::from(tolerances.error_rate_ppm) / 1e6);
        let latency = Metric::Latency(f64::from(tolerances.latency_ppm) / 1e6);
        let size = self.totals.iter().map(Requests::total).min().unwrap_or(0);
        let has_minimum = size >= tolerances.min_requests;
        let fails = |metric| has_minimum && self.fails(metric) || self.is_severe(metric);
        if fails(errors) {
            Finding::MoreErrors
        } else if seconds >= MIN_LATENCY_SECONDS && size >= MIN_LATENCY_REQUESTS && fails(latency) {
            Finding::Slower
        } else if !has_minimum {
            Finding::TooFewRequests
        } else if self.passes(errors) && self.passes(latency) {
            Finding::Acceptable
        } else {
            Finding::Undecided
        }
    }

    fn fails(&self, metric: Metric) -> bool {
        is_worse(metric, &self.strata) && is_sustained(metric, &self.strata, 0.0)
    }

    fn is_severe(&self, metric: Metric) -> bool {
        let excess = match metric {
            Metric::ErrorRate(_) => SEVERE_ERROR_RATE,
            Metric::Latency(_) => SEVERE_LATENCY_MICROS,
        };
        let overall = Difference::of(metric, &self.fine_strata);
        overall.excess(1.0) > excess
            && overall.rejects(0.5, SEVERE_FALSE_FAILURE)
            && is_sustained(metric, &self.fine_strata, excess)
    }

    /// A long good period must not hide a regression that has just begun.
    fn passes(&self, metric: Metric) -> bool {
        let overall = Difference::of(metric, &self.strata);
        let (_, latest) = self.strata.split_at(self.strata.len().saturating_sub(2));
        overall.excess(1.0) <= 0.0 && overall.rejects(2.0, FALSE_PASS) && !is_worse(metric, latest)
    }
}

/// Joins intervals until each version has `min` requests. The last stratum may have fewer.
fn stratify(traffic: &Traffic, min: u64) -> Vec<Stratum> {
    let (mut strata, mut open) = (Vec::new(), Stratum::default());
    for pair in traffic.0.values() {
        add_pair(&mut open, pair);
        if open.iter().all(|it| it.total() >= min) {
            strata.push(std::mem::take(&mut open));
        }
    }
    if open.iter().all(|it| it.total() > 0) {
        strata.push(open);
    }
    strata
}

/// Whether the tolerance is exceeded by `excess` in the newer half, which excludes a cold start,
/// and without any one stratum, which excludes a single burst.
fn is_sustained(metric: Metric, strata: &[Stratum], excess: f64) -> bool {
    let exceeds = |strata: &[Stratum]| Difference::of(metric, strata).excess(1.0) > excess;
    let (_, newer) = strata.split_at(strata.len() / 2);
    exceeds(newer)
        && (0..strata.len()).all(|index| {
            let mut others = strata.to_vec();
            others.remove(index);
            exceeds(&others)
        })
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
    let [p50, p99] = [50, 99].map(|it| percentile_bounds(requests, it));
    format!(
        "{failed} of {total} requests failed ({percent:.2}%), \
         mean {mean:.1} ms, p50 {p50} ms, p99 {p99} ms"
    )
}

/// The bounds of the bucket that holds a percentile, in milliseconds.
fn percentile_bounds(requests: &Requests, percent: u64) -> String {
    let total = requests
        .latencies
        .iter()
        .copied()
        .fold(0, u64::saturating_add);
    let (mut rank, mut lower) = (total.saturating_mul(percent).div_ceil(100), 0.0);
    for (count, bound) in requests.latencies.iter().zip(LATENCY_BOUNDS_MICROS) {
        let upper = bound as f64 / 1e3;
        if rank <= *count {
            return format!("{lower}-{upper}");
        }
        (rank, lower) = (rank - count, upper);
    }
    format!("over {lower}")
}
