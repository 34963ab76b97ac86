//! Follows one request or TCP connection.
//!
//! *Guarantees*: it is counted and logged exactly once, also when its future is dropped.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use http::header::HOST;
use http::{HeaderMap, HeaderValue, Request, Response};
use kelson_model::id::TaskId;
use kelson_model::object::ObjectKey;
use kelson_telemetry::{Outcome, unix_time};

use super::log_buffer::Fields;
use super::meter::{Meter, Series};
use super::request_id::{self, REQUEST_ID};
use crate::backend_health::Backend;
use crate::balancer::Balancer;
use crate::body::{RequestBody, Upload};
use crate::config::Config;
use crate::headers;
use crate::peer::Peer;
use crate::response::ResponseBody;

/// It records nothing until it has begun and has a meter.
#[derive(Default)]
pub(crate) struct Observation {
    started: Option<Instant>,
    meter: Option<Arc<Meter>>,
    series: Option<Arc<Series>>,
    /// Empty if the access log is off.
    line: Fields,
    request_id: Option<HeaderValue>,
    upload: Option<Arc<Upload>>,
    /// With its generation.
    task: Option<(TaskId, u64)>,
    status: Option<u16>,
    grpc_status: Option<u8>,
    awaits_grpc_status: bool,
    outcome: Option<Outcome>,
    latency_micros: Option<u64>,
    is_counted: bool,
    pub(crate) bytes: u64,
}

impl Observation {
    pub(crate) fn begin(&mut self, peer: &Peer, config: &Config, source: Option<IpAddr>) {
        let settings = &config.telemetry;
        self.started = (settings.metrics || settings.access_log).then(Instant::now);
        if settings.access_log {
            self.line.0.reserve(512);
            match source.filter(|it| *it != peer.remote.ip()) {
                Some(forwarded) => self.line.add("client", Some(forwarded)),
                None => self.line.add("client", peer.address.to_str().ok()),
            }
        }
    }

    /// Begins, and gives the request an ID.
    pub(crate) fn begin_request(
        &mut self,
        request: &mut Request<RequestBody>,
        peer: &Peer,
        config: &Config,
    ) {
        let source = peer
            .is_trusted
            .then(|| headers::source(request.headers(), peer, &config.trusted_proxies));
        self.begin(peer, config, source.flatten());
        self.upload = request.body().upload();
        if config.telemetry.request_ids {
            self.request_id = request_id::ensure(request.headers_mut());
        }
        let (line, uri, fields) = (&mut self.line, request.uri(), request.headers());
        if line.0.is_empty() {
            return;
        }
        // User information and path parameters, such as `;jsessionid=`, can hold credentials.
        let host = uri
            .authority()
            .map(|it| it.as_str())
            .or_else(|| fields.get(HOST)?.to_str().ok());
        line.add_bounded("method", Some(request.method().as_str()), 32);
        line.add_bounded("host", host.and_then(|it| it.rsplit('@').next()), 260);
        line.add_bounded("path", uri.path().split(';').next(), 1024);
        let id = self.request_id.as_ref().or_else(|| fields.get(&REQUEST_ID));
        line.add_bounded("requestId", id.and_then(|it| it.to_str().ok()), 128);
        let (trace, span) = request_id::trace(fields).unzip();
        line.add("traceId", trace);
        line.add("spanId", span);
    }

    /// Puts the request's ID into a response that has none. Later calls do nothing.
    pub(crate) fn return_id(&mut self, response: &mut HeaderMap) {
        if let Some(id) = self.request_id.take() {
            response.entry(&REQUEST_ID).or_insert(id);
        }
    }

    /// The first meter counts.
    pub(crate) fn set_meter(&mut self, meter: &Arc<Meter>) {
        if self.started.is_some() {
            self.meter.get_or_insert_with(|| Arc::clone(meter));
        }
    }

    /// Attributes it to a task, in place of any that was tried before.
    pub(crate) fn attempt(&mut self, backend: &Backend) {
        self.task = Some((backend.task, backend.generation));
        self.attribute(Some(&backend.workload), Some(backend.generation));
    }

    /// Attributes it to the workload that it was meant for, if no task was tried.
    pub(crate) fn intend(&mut self, balancer: &Balancer) {
        if self.series.is_none() && self.meter.is_some() {
            self.attribute(balancer.intended().as_ref(), None);
        }
    }

    fn attribute(&mut self, workload: Option<&Arc<ObjectKey>>, generation: Option<u64>) {
        let Some(meter) = &self.meter else { return };
        let series = meter.series(workload, generation);
        series.active.fetch_add(1, Relaxed);
        if let Some(failed) = self.series.replace(series) {
            failed.active.fetch_sub(1, Relaxed);
            failed.retries.fetch_add(1, Relaxed);
        }
    }

    /// The first outcome other than success counts.
    pub(crate) fn set_outcome(&mut self, outcome: Outcome) {
        if matches!(self.outcome, None | Some(Outcome::Ok)) {
            self.outcome = Some(outcome);
        }
    }

    /// Takes the response's headers, which end the latency.
    pub(crate) fn respond(&mut self, response: &Response<ResponseBody>, is_grpc: bool) {
        let status = response.status().as_u16();
        (self.status, self.latency_micros) = (Some(status), Some(self.elapsed_micros()));
        self.set_outcome(match status {
            ..400 => Outcome::Ok,
            400..500 => Outcome::ClientError,
            500.. => Outcome::ServerError,
        });
        self.awaits_grpc_status = is_grpc && matches!(response.body(), ResponseBody::Proxied(..));
        self.read_grpc_status(response.headers());
    }

    /// Takes trailers, or the headers of a response that may have none.
    pub(crate) fn read_grpc_status(&mut self, fields: &HeaderMap) {
        if self.awaits_grpc_status
            && let Some(status) = fields.get("grpc-status")
        {
            self.awaits_grpc_status = false;
            self.grpc_status = status.to_str().ok().and_then(|it| it.parse().ok());
            // Each code is classed like its HTTP equivalent.
            self.set_outcome(match self.grpc_status {
                Some(0) => Outcome::Ok,
                Some(1) => Outcome::Canceled,
                Some(3 | 5..=11 | 16) => Outcome::ClientError,
                _ => Outcome::ServerError,
            });
        }
    }

    /// Reading the response has failed, which an aborted upload causes too.
    pub(crate) fn break_off(&mut self) {
        self.set_outcome(match self.upload.as_ref().and_then(|it| it.failure.get()) {
            Some(_) => Outcome::Canceled,
            None => Outcome::Broken,
        });
    }

    /// Leaving a stream of unknown length, such as server-sent events, is its normal end.
    pub(crate) fn end_body(&mut self, is_complete: bool, bytes_left: u64) {
        if is_complete && self.awaits_grpc_status {
            self.set_outcome(Outcome::Broken);
        } else if !is_complete && (self.awaits_grpc_status || bytes_left > 0) {
            self.set_outcome(Outcome::Canceled);
        }
    }

    /// Counts a tunnel now, because it can last for days. It stays active until it is dropped.
    pub(crate) fn establish(&mut self, status: Option<u16>) {
        self.status = status;
        self.set_outcome(Outcome::Ok);
        self.count();
    }

    fn elapsed_micros(&self) -> u64 {
        self.started.map_or(0, |it| micros(it.elapsed()))
    }

    fn count(&mut self) -> Outcome {
        let outcome = self.outcome.unwrap_or(Outcome::Canceled);
        if self.series.is_none() {
            self.attribute(None, None);
        }
        if let Some(series) = self.series.as_ref().filter(|_| !self.is_counted) {
            let latency = self.latency_micros.unwrap_or_else(|| self.elapsed_micros());
            series.count(outcome, latency);
            (self.latency_micros, self.is_counted) = (Some(latency), true);
        }
        outcome
    }
}

impl Drop for Observation {
    fn drop(&mut self) {
        let outcome = self.count();
        let Some((meter, series)) = self.meter.take().zip(self.series.take()) else {
            return;
        };
        series.active.fetch_sub(1, Relaxed);
        let mut line = std::mem::take(&mut self.line);
        if line.0.is_empty() {
            return;
        }
        if let Some((task, generation)) = self.task {
            line.add("task", Some(format_args!("{task}")));
            line.add("generation", Some(generation));
        }
        line.add("status", self.status);
        line.add("grpcStatus", self.grpc_status);
        line.add("outcome", Some(outcome));
        line.add("bytes", Some(self.bytes));
        line.add("latencyMicros", self.latency_micros);
        line.add("durationMicros", Some(self.elapsed_micros()));
        let length = line.0.len();
        line.add("unixMicros", Some(micros(unix_time())));
        // Searches expect the time first.
        if let Some((rest, [_comma, time @ ..])) = line.0.split_at_checked(length) {
            meter.log(outcome, &[b"{", time, &series.log_fields.0, rest, b"}\n"]);
        }
    }
}

fn micros(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}
