//! Sends a request to a backend, with retries and a timeout.
//!
//! *Guarantees*: a request is repeated only if none of it was sent, if an HTTP/2 backend declares
//! it unprocessed, or if it has a safe method and no body. A response, whatever its status, is
//! never retried.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use http::{Request, Response, StatusCode, Version};
use kelson_agent_catalog::{HoldLimits, InFlight};
use kelson_trust::HttpStream;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::backend_health::Backend;
use crate::backend_stream::BackendStreams;
use crate::balancer::Balancer;
use crate::body::{RequestBody, Upload};
use crate::dispatch::Dispatch;
use crate::interim::Interim;
use crate::pool::{BackendBody, Lease};
use crate::rejection::Rejection;
use crate::telemetry::Observation;

/// How often a request without a response checks the progress of its upload.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// What all requests to backends share.
pub(crate) struct Forwarder {
    pub(crate) hold: HoldLimits,
    pub(crate) streams: BackendStreams,
    pub(crate) retries: AtomicU64,
}

/// Where and how one request is sent.
pub(crate) struct Forward<'a> {
    pub(crate) balancer: &'a Balancer,
    /// The backend of the client's session.
    pub(crate) preferred: Option<&'a Arc<Backend>>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) interim: Option<&'a Arc<Interim>>,
    pub(crate) observation: Option<&'a mut Observation>,
    /// Receives the guard that counts the request for an autoscaled service.
    pub(crate) in_flight: &'a mut Option<InFlight>,
}

impl Forward<'_> {
    pub(crate) async fn send(
        mut self,
        request: &mut Request<RequestBody>,
        forwarder: &Forwarder,
    ) -> Result<(Response<BackendBody>, Arc<Backend>), Rejection> {
        let is_http2 = request.version() == Version::HTTP_2;
        let upload = request.body().upload();
        let is_repeatable = upload.is_none() && request.method().is_safe();
        let replay = is_http2.then(|| request.body_mut().record()).flatten();
        let mut preferred = self.preferred;
        let mut dispatch = Dispatch::new(self.balancer, &forwarder.hold);
        let mut failure = Rejection::BackendFailed;
        while dispatch.has_attempts() {
            let backend = dispatch.next(preferred, &mut || buffered(request)).await?;
            if let Some(observation) = &mut self.observation {
                observation.attempt(&backend);
            }
            let mut lease = None;
            if !dispatch.is_retry() {
                lease = backend.pool.reuse(is_http2, is_repeatable);
            } else {
                // The other pooled connections may be just as stale.
                forwarder.retries.fetch_add(1, Relaxed);
            }
            // A server may close an idle connection, which ends no session and ejects no task.
            let is_reused = lease.is_some();
            if !is_reused {
                preferred = None;
                // Boxed to keep the future of the common case small.
                lease = Box::pin(connect(&backend, is_http2, forwarder))
                    .await
                    .inspect_err(|it| failure = *it)
                    .ok();
            }
            if let Some(mut lease) = lease {
                dispatch.connected();
                let copy = (is_repeatable || is_http2).then(|| copy_of(request));
                if let Some(interim) = self.interim.filter(|_| !is_http2) {
                    interim.listen(request);
                }
                let sent = tokio::select! {
                    biased;
                    sent = lease.send(request) => sent,
                    () = expired(self.timeout, upload.as_deref()) => return Err(Rejection::Timeout),
                };
                if let Some(failure) = upload.as_ref().and_then(|it| it.failure.get()) {
                    return Err(*failure);
                }
                let mut error = match sent {
                    Ok(response) => {
                        backend.record_success();
                        *self.in_flight = dispatch.finish();
                        let is_uploading = upload.is_some_and(|it| !it.is_finished.load(Relaxed));
                        if is_uploading || response.status() == StatusCode::SWITCHING_PROTOCOLS {
                            lease.detach();
                        }
                        return Ok((response.map(|it| BackendBody::new(it, lease)), backend));
                    }
                    Err(error) => error,
                };
                debug!(task = %backend.task, error = %error.error(), "a request to a backend failed");
                let (is_declined, unsent) = (is_unprocessed(error.error()), error.take_message());
                // Servers also retire HTTP/2 connections, after so many requests or so much time.
                if !is_reused || is_http2 && !is_declined && unsent.is_none() {
                    backend.record_failure(error.error());
                }
                let again = || {
                    let mut copy = copy.filter(|_| is_repeatable || is_declined)?;
                    if let Some(replay) = &replay {
                        *copy.body_mut() = replay.body()?;
                    }
                    Some(copy)
                };
                *request = unsent.or_else(again).ok_or(Rejection::BackendFailed)?;
                dispatch.failed(&backend);
            } else if matches!(failure, Rejection::BackendTls) {
                dispatch.failed(&backend);
            } else {
                dispatch.refused(&backend);
            }
        }
        Err(failure)
    }
}

/// Whether the stream was refused, or lies beyond the last ID of a GOAWAY (RFC 9113, 8.7). `h2`
/// reports a GOAWAY only to such streams.
fn is_unprocessed(error: &hyper::Error) -> bool {
    let cause = error.source().and_then(|it| it.downcast_ref::<h2::Error>());
    cause.is_some_and(|it| {
        it.is_remote() && (it.is_go_away() || it.reason() == Some(h2::Reason::REFUSED_STREAM))
    })
}

/// The backend records a failure.
async fn connect(
    backend: &Backend,
    is_http2: bool,
    forwarder: &Forwarder,
) -> Result<Lease, Rejection> {
    let socket = backend
        .connect()
        .await
        .map_err(|_| Rejection::BackendFailed)?;
    let mut stream: Box<dyn HttpStream> =
        Box::new(forwarder.streams.track(backend.address, socket, true));
    if let Some(tls) = backend.tls.clone() {
        let handshake = async move {
            let tls = tls.map_err(io::Error::other)?;
            timeout(HANDSHAKE_TIMEOUT, tls.connect(stream, is_http2)).await?
        };
        stream = handshake.await.map_err(|error: io::Error| {
            backend.record_tls_failure(&error);
            Rejection::BackendTls
        })?;
    }
    backend.pool.open(stream, is_http2).await.map_err(|error| {
        backend.record_failure(&error);
        Rejection::BackendFailed
    })
}

fn buffered(request: &mut Request<RequestBody>) -> u64 {
    let headers = request
        .headers()
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len());
    let head = headers.sum::<usize>() + crate::path::target(request.uri()).len();
    head as u64 + request.body_mut().buffered()
}

fn copy_of(request: &Request<RequestBody>) -> Request<RequestBody> {
    let mut copy = Request::new(RequestBody::default());
    *copy.method_mut() = request.method().clone();
    *copy.uri_mut() = request.uri().clone();
    *copy.version_mut() = request.version();
    *copy.headers_mut() = request.headers().clone();
    copy
}

/// Returns at the timeout, which starts again whenever the upload progresses.
async fn expired(limit: Option<Duration>, upload: Option<&Upload>) {
    let Some(limit) = limit else {
        return std::future::pending().await;
    };
    let mut since = Instant::now();
    while since.elapsed() < limit {
        sleep(limit.saturating_sub(since.elapsed()).min(CHECK_INTERVAL)).await;
        if upload.is_some_and(|it| it.has_progressed.swap(false, Relaxed)) {
            since = Instant::now();
        }
    }
}
