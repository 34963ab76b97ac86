//! The progress of a pull.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use kelson_model::id::Digest;
use parking_lot::Mutex;

/// Compressed bytes of an image's layers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Downloaded or cached.
    pub done: u64,
    /// All.
    pub total: u64,
}

impl fmt::Display for Progress {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [done, total] = [self.done, self.total].map(|it| it as f64 / 1_048_576.0);
        write!(out, "{done:.1} of {total:.1} MiB")
    }
}

pub(super) type Report<'a> = &'a (dyn Fn(Progress) + Send + Sync);

/// Adds up concurrent downloads, and reports at most once a second.
pub(super) struct Meter<'a> {
    report: Report<'a>,
    total: u64,
    state: Mutex<(Instant, BTreeMap<Digest, u64>)>,
}

impl<'a> Meter<'a> {
    pub(super) fn start(total: u64, report: Report<'a>) -> Self {
        report(Progress { done: 0, total });
        Self {
            report,
            total,
            state: Mutex::new((Instant::now(), BTreeMap::new())),
        }
    }

    pub(super) fn set(&self, layer: &Digest, bytes: u64) {
        let (reported, layers) = &mut *self.state.lock();
        layers.insert(layer.clone(), bytes);
        if reported.elapsed() >= Duration::from_secs(1) {
            *reported = Instant::now();
            let done = layers.values().copied().fold(0, u64::saturating_add);
            (self.report)(Progress {
                done,
                total: self.total,
            });
        }
    }
}
