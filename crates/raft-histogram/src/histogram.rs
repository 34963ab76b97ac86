//! Counts values by their number of significant bits.

use std::fmt;
use std::marker::PhantomData;

/// A histogram whose percentiles are less than twice the true value. openraft names `T`, which is
/// unused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    counts: [u64; u64::BITS as usize + 1],
    unused: PhantomData<T>,
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    pub fn new() -> Self {
        Self {
            counts: [0; _],
            unused: PhantomData,
        }
    }

    /// Counts a value once.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value `times` times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let bits = u64::BITS - value.leading_zeros();
        if let Some(count) = self.counts.get_mut(bits as usize) {
            *count = count.saturating_add(times);
        }
    }

    /// The upper bounds of the buckets that hold the usual percentiles.
    pub fn percentile_stats(&self) -> PercentileStats {
        let samples = self.counts.iter().copied().fold(0, u64::saturating_add);
        let at = |permille: u128| {
            let rank = (u128::from(samples) * permille).div_ceil(1000);
            let mut seen = 0;
            let bits = self.counts.iter().position(|count| {
                seen += u128::from(*count);
                seen >= rank
            });
            u64::try_from((1_u128 << bits.unwrap_or(0)) - 1).unwrap_or(u64::MAX)
        };
        PercentileStats {
            samples,
            p0_1: at(1),
            p1: at(10),
            p5: at(50),
            p10: at(100),
            p50: at(500),
            p90: at(900),
            p99: at(990),
            p99_9: at(999),
        }
    }
}

/// The number of values and their percentiles: `p99_9` is the 99.9th.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it all")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (samples, p50, p99) = (self.samples, self.p50, self.p99);
        write!(f, "{samples} samples, p50 <= {p50}, p99 <= {p99}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_upper_bound_of_its_bucket() {
        let mut histogram = Histogram::<()>::new();
        assert_eq!(histogram.percentile_stats().p99, 0);
        histogram.record_n(0, 10);
        histogram.record_n(5, 89);
        histogram.record(u64::MAX);
        let stats = histogram.percentile_stats();
        assert_eq!(stats.samples, 100);
        let percentiles = [stats.p10, stats.p50, stats.p99, stats.p99_9];
        assert_eq!(percentiles, [0, 7, 7, u64::MAX]);
    }
}
