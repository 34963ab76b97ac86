//! Serves HTTP on one client connection, and closes it when it stalls or the ingress drains.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, Stream, StreamExt as _};
use http::{Request, Response, StatusCode, Version};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use kelson_trust::{HttpStream, SniAcceptor};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::body::{RequestBody, Source};
use crate::client::Client;
use crate::client_stream::ClientStream;
use crate::config::MAX_HEADER_BYTES;
use crate::exchange::{Exchange, Outgoing};
use crate::{http2, request};

/// Closing an HTTP/1 connection can cross the client's next request. A busy client gets
/// `Connection: close` within this time instead.
const CLOSE_NOTICE: Duration = Duration::from_secs(2);

pub(crate) async fn serve(
    stream: TcpStream,
    tls: Option<SniAcceptor>,
    client: Arc<Client>,
) -> io::Result<()> {
    let limits = client.shared.config.limits;
    let stream: Box<dyn HttpStream> = match tls {
        Some(tls) => timeout(limits.first_request, Box::pin(tls.accept(stream))).await??,
        None => Box::new(stream),
    };
    let mut stream = ClientStream::new(stream, Arc::clone(&client));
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
            () = client.misdirected.notified() => limits.drain,
        }
    }]);
    let is_http2 = tokio::select! {
        detected = stream.detect_http2() => detected?,
        _ = closing.next() => return Ok(()),
    };
    if is_http2 {
        let mut connection =
            timeout(limits.first_request, Box::pin(http2::handshake(stream))).await??;
        return supervise(&client, closing, |context, starts_closing| {
            if starts_closing {
                connection.graceful_shutdown();
            }
            http2::poll(&mut connection, &client, context)
        })
        .await;
    }
    let peer = Arc::clone(&client);
    let service = service_fn(move |request| respond(request, Exchange::begin(Arc::clone(&peer))));
    let mut connection = http1::Builder::new()
        .header_read_timeout(None)
        .half_close(true)
        .writev(false)
        .max_buf_size(MAX_HEADER_BYTES as usize)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let ended = supervise(&client, closing, |context, starts_closing| {
        if starts_closing {
            Pin::new(&mut connection).graceful_shutdown();
        }
        Pin::new(&mut connection)
            .poll(context)
            .map_err(io::Error::other)
    })
    .await;
    if let Some(stream) = connection.into_parts().map(|it| it.io.into_inner()) {
        stream.linger().await;
    }
    ended
}

/// Polls a connection until it ends, or until the grace period that `closing` yields has passed.
async fn supervise(
    client: &Client,
    mut closing: impl Stream<Item = Duration> + Unpin,
    mut poll: impl FnMut(&mut Context<'_>, bool) -> Poll<io::Result<()>>,
) -> io::Result<()> {
    let grace = tokio::select! {
        biased;
        ended = poll_fn(|it| poll(it, false)) => return ended,
        Some(grace) = closing.next() => grace,
    };
    let mut is_first = true;
    let closed = poll_fn(|it| poll(it, std::mem::take(&mut is_first)));
    tokio::select! {
        ended = timeout(grace, closed) => ended?,
        () = client.aborted() => Ok(()),
    }
}

async fn respond(
    request: Request<Incoming>,
    exchange: Exchange,
) -> Result<Response<Outgoing>, Infallible> {
    let (client, interim) = (Arc::clone(&exchange.client), Arc::clone(&exchange.interim));
    let takes_interim = request.version() == Version::HTTP_11;
    let request = request.map(|it| RequestBody::new(Source::Http1(it)));
    let mut handling = pin!(request::handle(request, exchange));
    let response = poll_fn(|context| {
        let polled = handling.as_mut().poll(context);
        for response in interim.take(context) {
            // hyper sends `100 Continue` itself when the body is first read.
            if takes_interim && response.status() != StatusCode::CONTINUE {
                client.stream.send_interim(&response);
            }
        }
        polled
    })
    .await;
    client.stream.finish_interim().await;
    Ok(response)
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
