//! Concurrency and request rate, from the load reports of all proxies.

use std::collections::{BTreeMap, VecDeque};

use kelson_model::autoscale::{Autoscale, ScaleMetric};
use kelson_model::id::{AgentId, TaskId};
use kelson_model::load::{Load, MAX_WINDOW, REPORT_INTERVAL, ServiceLoad};
use kelson_model::quantity::Millis;
use kelson_model::time::ClusterTime;

use super::reading::{Reading, prorate, total};

/// How late a report may be before its interval counts as idle.
const JITTER: u64 = 25;
/// How long the requests in flight of a proxy's last report count.
const CURRENT: Millis = Millis(750);
const MIN_RATE_SPAN: u64 = 500;
const MAX_RATE_SPAN: u64 = 30_000;
/// Per proxy; twice what it sends in the longest span.
const MAX_SAMPLES: usize = 240;
/// One request, in thousandths.
const REQUEST: u64 = 1000;

#[derive(Debug)]
struct Sample {
    received: ClusterTime,
    window: u64,
    load: Load,
}

#[derive(Debug, Default)]
struct Proxy {
    /// Newest first.
    samples: VecDeque<Sample>,
    tasks: Vec<(TaskId, Load)>,
}

impl Proxy {
    /// Sums a quantity over the last `span` ms that the proxy should have reported.
    fn sum(&self, now: ClusterTime, span: u64, quantity: fn(&Load) -> u64) -> u64 {
        let Some(newest) = self.samples.front() else {
            return 0;
        };
        let silence = now.since(newest.received).0.saturating_sub(JITTER);
        let span = span.saturating_sub(silence - silence % REPORT_INTERVAL.0);
        let (mut age, mut sum) = (0, 0_u64);
        for sample in &self.samples {
            // Windows never overlap, so delayed reports that arrive together are not a burst.
            age = newest.received.since(sample.received).0.max(age);
            if age >= span {
                break;
            }
            let overlap = sample.window.min(span - age);
            sum = sum.saturating_add(prorate(quantity(&sample.load), overlap, sample.window));
            age += sample.window;
        }
        sum
    }

    fn is_current(&self, now: ClusterTime) -> bool {
        self.samples
            .front()
            .is_some_and(|it| now.since(it.received) < CURRENT)
    }
}

/// The recent traffic of one service.
#[derive(Debug, Default)]
pub struct TrafficMeter {
    proxies: BTreeMap<AgentId, Proxy>,
    has_unread_requests: bool,
}

impl TrafficMeter {
    /// Adds a report that covers the `window` before `now`.
    pub fn record(&mut self, now: ClusterTime, agent: AgentId, window: Millis, load: ServiceLoad) {
        if load.total == Load::default() && load.held == 0 {
            return;
        }
        let proxy = self.proxies.entry(agent).or_default();
        let window = window.0.clamp(1, MAX_WINDOW.0);
        proxy.samples.push_front(Sample {
            received: now,
            window,
            load: load.total,
        });
        proxy.samples.truncate(MAX_SAMPLES);
        proxy.tasks = load.tasks;
        self.has_unread_requests = true;
    }

    /// The readings of the policy's traffic metrics. Any request, even one that began long ago,
    /// makes them positive, and so calls for a task. Discards the samples that have expired.
    pub fn read(&mut self, now: ClusterTime, policy: &Autoscale) -> Vec<Reading> {
        let is_busy = std::mem::take(&mut self.has_unread_requests)
            || self.proxies.values().any(|it| it.is_current(now));
        let reading =
            |metric, value: u64, target| Reading::exact(metric, value.max(is_busy.into()), target);
        let (mut readings, mut retention) = (Vec::new(), CURRENT.0);
        if let Some(target) = policy.concurrency {
            let busy = self.sum(now, REPORT_INTERVAL.0, |it| it.busy_micros);
            readings.push(reading(
                ScaleMetric::Concurrency,
                busy / REPORT_INTERVAL.0,
                target,
            ));
        }
        if let Some(target) = policy.requests_per_second {
            // Long enough for one task to get one request.
            let short = prorate(REQUEST, 1000, target).clamp(MIN_RATE_SPAN, MAX_RATE_SPAN);
            retention = (short * 10).min(MAX_RATE_SPAN);
            readings.push(reading(
                ScaleMetric::RequestsPerSecond,
                self.rate(now, short, retention),
                target,
            ));
        }
        self.proxies.retain(|_, Proxy { samples, .. }| {
            samples.truncate(samples.partition_point(|it| now.since(it.received).0 <= retention));
            !samples.is_empty()
        });
        readings
    }

    /// A span can hold one request more than the rate implies. The long span decides whether the
    /// short one does.
    fn rate(&self, now: ClusterTime, short: u64, long: u64) -> u64 {
        let [(low, high), (mean, _)] = [short, long].map(|span| {
            let begun = self.sum(now, span, |it| it.begun.saturating_mul(REQUEST));
            (
                prorate(begun.saturating_sub(REQUEST), 1000, span),
                prorate(begun, 1000, span),
            )
        });
        mean.max(low).min(high)
    }

    fn sum(&self, now: ClusterTime, span: u64, quantity: fn(&Load) -> u64) -> u64 {
        total(self.proxies.values().map(|it| it.sum(now, span, quantity)))
    }

    /// Whether all samples have expired.
    pub fn is_empty(&self) -> bool {
        self.proxies.is_empty()
    }

    /// The requests in flight and the recent busy time of each task that has either.
    pub fn load_by_task(&self, now: ClusterTime) -> BTreeMap<TaskId, (u64, u64)> {
        let mut tasks = BTreeMap::<TaskId, (u64, u64)>::new();
        let current = self.proxies.values().filter(|it| it.is_current(now));
        for (task, load) in current.flat_map(|it| &it.tasks) {
            let (in_flight, busy) = tasks.entry(*task).or_default();
            *in_flight = in_flight.saturating_add(load.in_flight);
            *busy = busy.saturating_add(load.busy_micros);
        }
        tasks
    }
}
