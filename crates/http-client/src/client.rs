//! Requests, and the connector that supplies their connections.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::{BoxError, HttpError};

/// A byte stream that carries HTTP. It is boxed, so that the client is compiled only once.
pub trait HttpStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> HttpStream for T {}

impl Connection for Box<dyn HttpStream> {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

/// An HTTP/1.1 client of one server or cluster.
#[derive(Debug)]
pub struct HttpClient(Client<Connector, Full<Bytes>>);

impl HttpClient {
    /// Calls `connect` on demand, and keeps the connection alive between requests.
    pub fn keep_alive<F, S, E>(connect: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<S, E>> + Send + 'static,
        S: HttpStream,
        E: Into<BoxError>,
    {
        Self(Builder::new(TokioExecutor::new()).build(Connector::new(connect)))
    }

    /// Sends one request over an established connection, which closes with the response.
    pub fn over(stream: impl HttpStream) -> Self {
        Self::single(stream, false)
    }

    /// Like [`over`](Self::over), for arbitrary applications: sends header names in title case,
    /// which some servers require, and skips malformed response headers.
    pub fn lenient(stream: impl HttpStream) -> Self {
        Self::single(stream, true)
    }

    fn single(stream: impl HttpStream, is_lenient: bool) -> Self {
        let stream = Mutex::new(Some(stream));
        let connector = Connector::new(move || {
            let stream = stream.lock().take();
            std::future::ready(
                stream.ok_or_else(|| BoxError::from("the connection has already been used")),
            )
        });
        let client = Builder::new(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .http1_title_case_headers(is_lenient)
            .http1_ignore_invalid_headers_in_responses(is_lenient)
            .build(connector);
        Self(client)
    }

    /// Sends a request and returns once the response headers have arrived. The URI may be only a
    /// path; the `Host` header then defaults to `localhost`.
    ///
    /// # Errors
    /// The connection fails, or the response is not HTTP.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Response<Incoming>, HttpError> {
        // The pool needs an absolute URI as its key. The connector ignores it.
        let mut uri = request.uri().clone().into_parts();
        uri.scheme.get_or_insert(Scheme::HTTP);
        uri.authority
            .get_or_insert(Authority::from_static("localhost"));
        let mut request = request.map(Full::new);
        *request.uri_mut() = Uri::from_parts(uri).map_err(HttpError::new)?;
        self.0.request(request).await.map_err(HttpError::new)
    }

    /// Sends a request and reads a body of at most `limit` bytes.
    ///
    /// # Errors
    /// As [`send`](Self::send); also when the body is truncated or too long.
    pub async fn fetch(
        &self,
        request: Request<Bytes>,
        limit: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = self.send(request).await?.into_parts();
        let body = Limited::new(body, limit).collect().await;
        Ok(Response::from_parts(
            head,
            body.map_err(HttpError::new)?.to_bytes(),
        ))
    }
}

type Io = TokioIo<Box<dyn HttpStream>>;
type Connecting = Pin<Box<dyn Future<Output = Result<Io, BoxError>> + Send>>;

#[derive(Clone)]
struct Connector(Arc<dyn Fn() -> Connecting + Send + Sync>);

impl Connector {
    fn new<F, S, E>(connect: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<S, E>> + Send + 'static,
        S: HttpStream,
        E: Into<BoxError>,
    {
        Self(Arc::new(move || {
            let connecting = connect();
            Box::pin(async move {
                let stream = connecting.await.map_err(Into::<BoxError>::into)?;
                Ok(Io::new(Box::new(stream)))
            })
        }))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = Io;
    type Error = BoxError;
    type Future = Connecting;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        (self.0)()
    }
}
