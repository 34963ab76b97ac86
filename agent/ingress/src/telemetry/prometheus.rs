//! Renders the counters of Routes in Prometheus' text format.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use kelson_model::metrics::{self, Definition, MetricType};
use kelson_telemetry::{LATENCY_BOUNDS_MICROS, Outcome};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder, NoLabelSet, prometheus_text};
use prometheus_client::metrics::MetricType::{Counter, Gauge, Histogram};
use prometheus_client::registry::Registry;

use super::meter::{Meter, Series};

type Labels = [(&'static str, String); 6];

/// One series at the time of a scrape.
#[derive(Debug)]
struct Sample {
    labels: Labels,
    /// By outcome.
    requests: Vec<(&'static str, u64)>,
    errors: u64,
    retries: u64,
    active: u64,
    /// Upper bounds in seconds, with counts that are not cumulative.
    buckets: Vec<(f64, u64)>,
    latency_seconds: f64,
}

#[derive(Debug)]
struct Scrape(Vec<Sample>);

pub(super) fn render(meters: &[Arc<Meter>]) -> Result<String, fmt::Error> {
    let mut samples = Vec::new();
    for meter in meters {
        samples.extend(meter.all().into_iter().map(|it| Sample::new(meter, &it)));
    }
    let (mut registry, mut page) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape(samples)));
    prometheus_text::encode(&mut page, &registry).map(|()| page)
}

impl Sample {
    fn new(meter: &Meter, series: &Series) -> Self {
        let totals = series.totals();
        let outcomes = Outcome::ALL.map(Outcome::as_str).into_iter();
        let bounds = LATENCY_BOUNDS_MICROS.map(seconds).into_iter();
        let bounds = bounds.chain([f64::INFINITY]);
        Self {
            labels: labels(meter, series),
            requests: outcomes.zip(totals.outcomes.iter().copied()).collect(),
            errors: totals.count(Outcome::is_error),
            retries: series.retries.load(Relaxed),
            active: series.active.load(Relaxed),
            buckets: bounds.zip(totals.latencies.iter().copied()).collect(),
            latency_seconds: seconds(totals.latency_micros),
        }
    }
}

impl Collector for Scrape {
    fn encode(&self, mut page: DescriptorEncoder) -> fmt::Result {
        let mut family = describe(&mut page, metrics::ROUTE_REQUESTS)?;
        for sample in &self.0 {
            for (outcome, count) in &sample.requests {
                let labels = (sample.labels.as_slice(), [("outcome", *outcome)]);
                let mut metric = family.encode_family(&labels)?;
                metric.encode_counter::<NoLabelSet, _, u64>(count, None)?;
            }
        }
        let mut family = describe(&mut page, metrics::ROUTE_ERRORS)?;
        for sample in &self.0 {
            let mut metric = family.encode_family(&sample.labels)?;
            metric.encode_counter::<NoLabelSet, _, u64>(&sample.errors, None)?;
        }
        let mut family = describe(&mut page, metrics::ROUTE_RETRIES)?;
        for sample in &self.0 {
            let mut metric = family.encode_family(&sample.labels)?;
            metric.encode_counter::<NoLabelSet, _, u64>(&sample.retries, None)?;
        }
        let mut family = describe(&mut page, metrics::ROUTE_ACTIVE_REQUESTS)?;
        for sample in &self.0 {
            let mut metric = family.encode_family(&sample.labels)?;
            metric.encode_gauge(&sample.active)?;
        }
        let mut family = describe(&mut page, metrics::ROUTE_LATENCY_SECONDS)?;
        for sample in &self.0 {
            let (sum, count) = (
                sample.latency_seconds,
                sample.buckets.iter().map(|it| it.1).sum(),
            );
            let mut metric = family.encode_family(&sample.labels)?;
            metric.encode_histogram::<NoLabelSet>(sum, count, &sample.buckets, None)?;
        }
        Ok(())
    }
}

fn describe<'a>(
    page: &'a mut DescriptorEncoder<'_>,
    metric: Definition,
) -> Result<MetricEncoder<'a>, fmt::Error> {
    let kind = match metric.kind {
        MetricType::Counter => Counter,
        MetricType::Gauge => Gauge,
        MetricType::Histogram => Histogram,
    };
    page.encode_descriptor(metric.name, metric.help, None, kind)
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

fn labels(meter: &Meter, series: &Series) -> Labels {
    let (namespace, route) = meter
        .route
        .as_ref()
        .map_or(("", ""), |it| (it.namespace.as_str(), &it.name));
    let (kind, workload) = series
        .workload
        .as_ref()
        .map_or(("", ""), |it| (&it.kind, &it.name));
    let generation = series.generation.map(|it| it.to_string());
    [
        ("namespace", namespace.to_owned()),
        ("route", route.to_owned()),
        ("protocol", meter.protocol.as_str().to_owned()),
        ("kind", kind.to_owned()),
        ("workload", workload.to_owned()),
        ("generation", generation.unwrap_or_default()),
    ]
}
