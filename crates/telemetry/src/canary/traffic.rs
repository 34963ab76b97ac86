//! The requests that a canary and its baseline received in the same period.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use kelson_model::object::ObjectKey;
use serde::{Deserialize, Serialize};

use crate::figures::Requests;
use crate::history::{FINE_STEP, Series, Store};

/// Bounds the size of an answer.
const MAX_INTERVALS: u64 = 60;

/// Selects the requests of two versions of a workload.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TrafficQuery {
    /// The workload.
    pub workload: ObjectKey,
    /// The generations of the new version.
    pub canary: BTreeSet<u64>,
    /// The generations of the old version.
    pub baseline: BTreeSet<u64>,
    /// In Unix seconds, at multiples of [`FINE_STEP`].
    pub period: Range<u64>,
}

/// The requests of the canary and of the baseline, by the index of their interval.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Traffic(pub BTreeMap<u64, [Requests; 2]>);

impl Traffic {
    /// Adds the answer of another node.
    pub fn add(&mut self, other: &Self) {
        for (index, pair) in &other.0 {
            add_pair(self.0.entry(*index).or_default(), pair);
        }
    }

    /// Answers the queries in order, with one scan. Each must name a different workload. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(store: &Store, queries: &[TrafficQuery]) -> io::Result<Vec<Self>> {
        let start = queries.iter().map(|it| it.period.start).min().unwrap_or(0);
        let mut answers = vec![Self::default(); queries.len()];
        let pairs = queries.iter().zip(&mut answers);
        let mut by_workload = BTreeMap::from_iter(pairs.map(|it| (&it.0.workload, it)));
        let wanted = BTreeSet::from_iter(queries.iter().map(|it| &it.workload));
        let is_wanted =
            |it: &Series| matches!(it, Series::Requests(_, Some(key), _) if wanted.contains(key));
        store.scan(start..u64::MAX, &is_wanted, &mut |series, points| {
            if let Series::Requests(_, Some(workload), Some(generation)) = series
                && let Some((query, traffic)) = by_workload.get_mut(workload)
            {
                for (time, sample) in points {
                    if let Some(requests) = &sample.requests {
                        traffic.record(query, *generation, *time, requests);
                    }
                }
            }
        })?;
        Ok(answers)
    }

    fn record(&mut self, query: &TrafficQuery, generation: u64, time: u64, requests: &Requests) {
        let period = &query.period;
        if !period.contains(&time) {
            return;
        }
        let length = (period.end - period.start).div_ceil(MAX_INTERVALS);
        let index = (time - period.start) / length.next_multiple_of(FINE_STEP);
        let [canary, baseline] = self.0.entry(index).or_default();
        if query.canary.contains(&generation) {
            canary.add(requests);
        } else if query.baseline.contains(&generation) {
            baseline.add(requests);
        }
    }
}

pub(super) fn add_pair(sums: &mut [Requests; 2], pair: &[Requests; 2]) {
    for (sum, requests) in sums.iter_mut().zip(pair) {
        sum.add(requests);
    }
}
