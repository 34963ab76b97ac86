//! Replaces openraft's dependency `base2histogram`.
//!
//! openraft always records histograms of its batch sizes, and the original crate builds lookup
//! tables for all of its precisions on first use, which every member then keeps in memory. This
//! crate has one bucket per power of two and no tables. It covers only what openraft uses without
//! its `runtime-stats` feature. Read `histogram.rs`.

mod chart;
mod histogram;

pub use chart::AsciiChart;
pub use histogram::{Histogram, PercentileStats};
