//! The idle connections to one backend. Each worker has its own.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use http::{Request, Response};
use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::client::conn::{TrySendError, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kelson_trust::HttpStream;
use parking_lot::{Mutex, MutexGuard};

use crate::backend_connection::Http1Connection;
use crate::body::RequestBody;
use crate::workers;

/// Over all workers.
const MAX_IDLE: usize = 1024;
const MAX_HTTP2_HEADER_BYTES: u32 = 256 << 10;
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the keep-alive timeout of common servers, so that a request which cannot be
/// repeated does not cross the server's close.
const SAFE_IDLE_TIME: Duration = Duration::from_secs(1);
/// The lowest stream limit that RFC 9113 recommends for servers.
const STREAMS_PER_CONNECTION: usize = 100;

#[derive(Default)]
pub(crate) struct Pool {
    /// Allocated by the first request, since most backends of a large cluster get none here.
    by_worker: OnceLock<Box<[Mutex<Connections>]>>,
    is_retired: AtomicBool,
}

/// Each with the time of its last use, oldest first for HTTP/1.
#[derive(Default)]
struct Connections {
    http1: Vec<(Http1Connection, Instant)>,
    /// Every stream holds a reference.
    http2: Vec<(Arc<http2::SendRequest<RequestBody>>, Instant)>,
}

/// A connection or a stream, for one request.
pub(crate) enum Lease {
    Http1(Http1Connection, Arc<Pool>),
    Http2(Arc<http2::SendRequest<RequestBody>>),
}

impl Pool {
    pub(crate) fn reuse(self: &Arc<Self>, is_http2: bool, is_repeatable: bool) -> Option<Lease> {
        let mut own = self.own()?;
        if is_http2 {
            let (sender, used) = own.http2.iter_mut().find(|(it, _)| {
                !it.is_closed() && Arc::strong_count(it) <= STREAMS_PER_CONNECTION
            })?;
            *used = Instant::now();
            return Some(Lease::Http2(Arc::clone(sender)));
        }
        loop {
            let (mut newest, _) =
                (own.http1).pop_if(|(_, used)| is_repeatable || used.elapsed() < SAFE_IDLE_TIME)?;
            if newest.is_reusable() {
                return Some(Lease::Http1(newest, Arc::clone(self)));
            }
        }
    }

    /// Starts HTTP on a new connection. Its errors reach the requests that use it.
    pub(crate) async fn open(
        self: &Arc<Self>,
        stream: Box<dyn HttpStream>,
        is_http2: bool,
    ) -> hyper::Result<Lease> {
        if !is_http2 {
            let connection = Http1Connection::open(stream).await?;
            return Ok(Lease::Http1(connection, Arc::clone(self)));
        }
        // The connection's window exceeds those of all streams, so slow clients block no others.
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(256 << 10)
            .initial_connection_window_size(64 << 20)
            .max_header_list_size(MAX_HTTP2_HEADER_BYTES)
            .handshake(TokioIo::new(stream))
            .await?;
        // It ends when its last sender is dropped.
        tokio::spawn(connection);
        let sender = Arc::new(sender);
        if let Some(mut own) = self.own() {
            own.http2.push((Arc::clone(&sender), Instant::now()));
        }
        Ok(Lease::Http2(sender))
    }

    /// Closes idle connections now and the others after their requests, so the task can drain.
    pub(crate) fn retire(&self) {
        self.is_retired.store(true, SeqCst);
        self.all().for_each(|mut it| *it = Connections::default());
    }

    /// Also closes those that the server has closed.
    pub(crate) fn close_expired(&self) {
        for mut all in self.all() {
            all.http1
                .retain_mut(|(it, used)| used.elapsed() < IDLE_TIMEOUT && it.is_reusable());
            all.http2
                .retain(|(it, used)| !it.is_closed() && used.elapsed() < IDLE_TIMEOUT);
        }
    }

    /// The connections of the calling worker; `None` once the pool is retired.
    fn own(&self) -> Option<MutexGuard<'_, Connections>> {
        let (index, count) = workers::position();
        let create = || (0..count).map(|_| Mutex::default()).collect();
        let own = self.by_worker.get_or_init(create).get(index)?.lock();
        (!self.is_retired.load(SeqCst)).then_some(own)
    }

    fn all(&self) -> impl Iterator<Item = MutexGuard<'_, Connections>> {
        self.by_worker.get().into_iter().flatten().map(Mutex::lock)
    }
}

impl Lease {
    /// Sends the request, and leaves an empty one in its place.
    pub(crate) async fn send(
        &mut self,
        request: &mut Request<RequestBody>,
    ) -> Result<Response<Incoming>, Box<TrySendError<Request<RequestBody>>>> {
        match self {
            Self::Http1(connection, _) => connection.send(request).await,
            Self::Http2(sender) => {
                http2::SendRequest::clone(sender)
                    .try_send_request(std::mem::take(request))
                    .await
            }
        }
        .map_err(Box::new)
    }

    /// Lets the exchange continue whether or not the response is read. It ends the reuse of an
    /// HTTP/1 connection.
    pub(crate) fn detach(&mut self) {
        if let Self::Http1(connection, _) = self {
            connection.detach();
        }
    }
}

/// A backend's response body. Dropping it returns the connection to the pool, unless the exchange
/// is unfinished.
pub(crate) struct BackendBody(Incoming, Option<Lease>);

impl BackendBody {
    pub(crate) fn new(body: Incoming, lease: Lease) -> Self {
        Self(body, Some(lease))
    }
}

impl Body for BackendBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Self(body, lease) = self.get_mut();
        match lease {
            Some(Lease::Http1(connection, _)) => {
                connection.drive(context, |it| Pin::new(&mut *body).poll_frame(it))
            }
            Some(Lease::Http2(_)) | None => Pin::new(body).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.size_hint()
    }
}

impl Drop for BackendBody {
    fn drop(&mut self) {
        if let Some(Lease::Http1(mut connection, pool)) = self.1.take()
            && connection.is_reusable()
            && let Some(mut own) = pool.own()
            && own.http1.len() < MAX_IDLE.div_ceil(workers::position().1)
        {
            own.http1.push((connection, Instant::now()));
        }
    }
}
