//! The counters of a Route, by workload and generation.
//!
//! *Guarantees*: no label comes from a request. Counters only grow, so any number of readers can
//! take differences at their own pace. A series expires only after its counts were recorded.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use kelson_model::object::ObjectKey;
use kelson_telemetry::access_log::stream_name;
use kelson_telemetry::history::{self, Sample};
use kelson_telemetry::{LATENCY_BOUNDS_MICROS, Outcome, Requests, latency_bucket, unix_time};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::log_buffer::{Fields, LogBuffer, Pending};

/// Per Route and workload. Further generations are counted without that label.
const MAX_GENERATIONS: usize = 16;
/// How long an idle series is exported, and how long if a newer generation has one.
const IDLE_TIMEOUT: Duration = Duration::from_hours(1);
const SUPERSEDED_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Http,
    Tcp,
}

impl Protocol {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Tcp => "tcp",
        }
    }
}

/// It outlives changes to its Route.
pub(crate) struct Meter {
    /// `None` for the requests that match no Route.
    pub(super) route: Option<ObjectKey>,
    pub(super) protocol: Protocol,
    series: RwLock<Vec<Arc<Series>>>,
    pending: Arc<Pending>,
    ok_log: Arc<LogBuffer>,
    failed_log: Arc<LogBuffer>,
}

#[derive(Default)]
pub(super) struct Series {
    pub(super) workload: Option<Arc<ObjectKey>>,
    pub(super) generation: Option<u64>,
    pub(super) log_fields: Fields,
    /// Requests in flight, open WebSockets and open TCP connections.
    pub(super) active: AtomicU64,
    /// Attempts that failed here and were repeated.
    pub(super) retries: AtomicU64,
    outcomes: [AtomicU64; Outcome::ALL.len()],
    latencies: [AtomicU64; LATENCY_BOUNDS_MICROS.len() + 1],
    latency_micros: AtomicU64,
    /// In Unix milliseconds; 0 if none has failed since the last sample.
    first_failure: AtomicU64,
    /// The totals at the last sample with requests, and its time.
    sampled: Mutex<(Requests, Option<Instant>)>,
}

impl Series {
    pub(super) fn count(&self, outcome: Outcome, latency_micros: u64) {
        if outcome.is_failure() && self.first_failure.load(Relaxed) == 0 {
            self.first_failure
                .store(unix_time().as_millis().try_into().unwrap_or(0), Relaxed);
        }
        self.latency_micros.fetch_add(latency_micros, Relaxed);
        let counters = [
            self.latencies.get(latency_bucket(latency_micros)),
            self.outcomes.get(outcome as usize),
        ];
        for counter in counters.into_iter().flatten() {
            counter.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn totals(&self) -> Requests {
        let read = |counters: &[AtomicU64]| counters.iter().map(|it| it.load(Relaxed)).collect();
        Requests {
            outcomes: read(&self.outcomes),
            latencies: read(&self.latencies),
            latency_micros: self.latency_micros.load(Relaxed),
            first_failure: None,
        }
    }

    /// The requests since the last call, or else for how long there have been none.
    fn sample(&self) -> Result<Requests, Duration> {
        let mut sampled = self.sampled.lock();
        let totals = self.totals();
        let mut new = totals.since(&sampled.0);
        if new.total() == 0 {
            return Err(sampled.1.get_or_insert_with(Instant::now).elapsed());
        }
        *sampled = (totals, Some(Instant::now()));
        new.first_failure = Some(self.first_failure.swap(0, Relaxed)).filter(|it| *it > 0);
        Ok(new)
    }
}

impl Meter {
    pub(super) fn new(route: Option<ObjectKey>, protocol: Protocol, pending: Arc<Pending>) -> Self {
        let [ok_log, failed_log] =
            [false, true].map(|it| LogBuffer::new(stream_name(route.as_ref(), it)));
        Self {
            route,
            protocol,
            series: RwLock::default(),
            pending,
            ok_log,
            failed_log,
        }
    }

    pub(super) fn all(&self) -> Vec<Arc<Series>> {
        self.series.read().clone()
    }

    /// Finds or creates a series.
    pub(super) fn series(
        &self,
        workload: Option<&Arc<ObjectKey>>,
        generation: Option<u64>,
    ) -> Arc<Series> {
        let find = |all: &[Arc<Series>], generation| {
            all.iter()
                .find(|it| it.generation == generation && it.workload.as_ref() == workload)
                .cloned()
        };
        if let Some(found) = find(&self.series.read(), generation) {
            return found;
        }
        let mut all = self.series.write();
        let is_other = |it: &&Arc<Series>| {
            it.workload.as_ref() == workload && ![None, generation].contains(&it.generation)
        };
        let generation =
            generation.filter(|_| all.iter().filter(is_other).count() < MAX_GENERATIONS);
        find(&all, generation).unwrap_or_else(|| {
            let mut log_fields = Fields::default();
            log_fields.add("namespace", self.route.as_ref().map(|it| &it.namespace));
            log_fields.add("route", self.route.as_ref().map(|it| &it.name));
            log_fields.add("protocol", Some(self.protocol.as_str()));
            log_fields.add("kind", workload.map(|it| &it.kind));
            log_fields.add("workload", workload.map(|it| &it.name));
            let new = Arc::new(Series {
                workload: workload.cloned(),
                generation,
                log_fields,
                ..Series::default()
            });
            all.push(Arc::clone(&new));
            new
        })
    }

    pub(super) fn log(&self, outcome: Outcome, line: &[&[u8]]) {
        self.pending.push(
            if outcome.is_failure() {
                &self.failed_log
            } else {
                &self.ok_log
            },
            line,
        );
    }

    /// Adds the requests since the last call, and drops idle series. Returns whether any is left.
    pub(super) fn sample(&self, samples: &mut Vec<(history::Series, Sample)>) -> bool {
        let mut all = self.series.write();
        let versions = Vec::from_iter(all.iter().map(|it| (it.workload.clone(), it.generation)));
        all.retain_mut(|series| {
            // Checked first: only a request that holds the series can still add to it.
            let is_in_use = Arc::get_mut(series).is_none();
            match series.sample() {
                Ok(requests) => {
                    let workload = series.workload.as_deref().cloned();
                    let key =
                        history::Series::Requests(self.route.clone(), workload, series.generation);
                    samples.push((key, requests.into()));
                    true
                }
                Err(idle) => {
                    let is_superseded = series.generation.is_some()
                        && versions
                            .iter()
                            .any(|it| it.0 == series.workload && it.1 > series.generation);
                    is_in_use
                        || idle
                            < if is_superseded {
                                SUPERSEDED_TIMEOUT
                            } else {
                                IDLE_TIMEOUT
                            }
                }
            }
        });
        !all.is_empty()
    }
}
