//! Prints several histograms.

use std::fmt;

use crate::histogram::Histogram;

/// Named histograms, which print one line each.
#[derive(Debug, Clone, Default)]
pub struct AsciiChart(Vec<(&'static str, Histogram)>);

impl AsciiChart {
    /// Creates a chart without histograms.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a histogram.
    #[must_use]
    pub fn add(mut self, name: &'static str, histogram: Histogram) -> Self {
        self.0.push((name, histogram));
        self
    }
}

impl fmt::Display for AsciiChart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rows = self.0.iter();
        rows.try_for_each(|(name, it)| writeln!(f, "{name}: {}", it.percentile_stats()))
    }
}
