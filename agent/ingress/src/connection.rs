//! Serves HTTP on one client connection, and closes it when it stalls or the ingress drains.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use kelson_trust::{HttpStream, SniAcceptor};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::client::{Client, Exchange};
use crate::{listener, request};

const MAX_HEADER_BYTES: u32 = 64 << 10;
const MAX_STREAMS: u32 = 128;
/// Closing an HTTP/1 connection can cross the client's next request. A busy client gets
/// `Connection: close` within this time instead.
const CLOSE_NOTICE: Duration = Duration::from_secs(2);

pub(crate) async fn serve(
    stream: TcpStream,
    tls: Option<SniAcceptor>,
    client: Arc<Client>,
) -> io::Result<()> {
    listener::configure(&stream)?;
    let limits = client.shared.config.limits;
    let stream: Box<dyn HttpStream> = match tls {
        Some(tls) => timeout(limits.first_request, Box::pin(tls.accept(stream))).await??,
        None => Box::new(stream),
    };
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .header_read_timeout(None)
        .writev(false)
        .max_buf_size(MAX_HEADER_BYTES as usize);
    builder
        .http2()
        // Smaller than the window of the connection, which one stalled upload must not use up.
        .initial_stream_window_size(512 << 10)
        .initial_connection_window_size(4 << 20)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_streams(MAX_STREAMS);
    let peer = Arc::clone(&client);
    let service = service_fn(move |request| {
        let exchange = Exchange::begin(Arc::clone(&peer));
        async move { Ok::<_, Infallible>(request::handle(request, exchange).await) }
    });
    let mut connection =
        pin!(builder.serve_connection_with_upgrades(TokioIo::new(stream), service));
    let mut draining = client.draining.clone();
    let drain = async {
        if draining.wait_for(|it| *it).await.is_ok() {
            sleep(CLOSE_NOTICE).await;
        }
    };
    // The set polls these only when they wake, not with each read and write of the connection.
    let mut closing = FuturesUnordered::from_iter([async {
        tokio::select! {
            () = stalled(&client) => CLOSE_NOTICE.min(limits.first_request),
            () = drain => limits.drain,
        }
    }]);
    let grace = tokio::select! {
        biased;
        ended = &mut connection => return ended.map_err(io::Error::other),
        Some(grace) = closing.next() => grace,
    };
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        ended = timeout(grace, connection) => ended?.map_err(io::Error::other),
        () = client.aborted() => Ok(()),
    }
}

async fn stalled(client: &Client) {
    let limits = client.shared.config.limits;
    let mut left = limits.first_request;
    while !left.is_zero() {
        sleep(limits.first_request).await;
        left = match client.activity.take() {
            true => limits.idle,
            false => left.saturating_sub(limits.first_request),
        };
    }
}
