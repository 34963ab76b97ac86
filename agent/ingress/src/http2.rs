//! Serves HTTP/2 to clients. It uses `h2` directly, because hyper cannot send interim responses.

use std::error::Error as _;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::SystemTime;

use h2::server::{Builder, SendResponse};
use h2::{Reason, RecvStream, SendStream};
use http::header::{CONTENT_LENGTH, DATE};
use http::{HeaderValue, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Bytes, Frame};

use crate::body::{RequestBody, Source};
use crate::client::Client;
use crate::client_stream::ClientStream;
use crate::config::MAX_HEADER_BYTES;
use crate::exchange::{Exchange, Outgoing};
use crate::{headers, request};

const MAX_STREAMS: u32 = 128;

type Connection = h2::server::Connection<ClientStream, Bytes>;

pub(crate) async fn handshake(stream: ClientStream) -> io::Result<Box<Connection>> {
    let handshake = Builder::new()
        // Smaller than the window of the connection, which one stalled upload must not use up.
        .initial_window_size(512 << 10)
        .initial_connection_window_size(4 << 20)
        .max_header_list_size(MAX_HEADER_BYTES)
        .max_concurrent_streams(MAX_STREAMS)
        .handshake(stream);
    handshake.await.map(Box::new).map_err(io::Error::other)
}

/// Drives a connection. The task of each stream ends with the stream, or with the connection.
pub(crate) fn poll(
    connection: &mut Connection,
    client: &Arc<Client>,
    context: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while let Some(accepted) = ready!(connection.poll_accept(context)) {
        let (request, reply) = accepted.map_err(io::Error::other)?;
        let exchange = Exchange::begin(Arc::clone(client));
        tokio::spawn(async move {
            if let Err(error) = respond(request, reply, exchange).await {
                tracing::debug!(%error, "an HTTP/2 stream failed");
            }
        });
    }
    Poll::Ready(Ok(()))
}

async fn respond(
    request: Request<RecvStream>,
    mut reply: SendResponse<Bytes>,
    exchange: Exchange,
) -> Result<(), h2::Error> {
    let (mut head, body) = request.into_parts();
    let length = head
        .headers
        .get(CONTENT_LENGTH)
        .and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    // The backend must see only the length that `h2` enforces.
    head.headers.remove(CONTENT_LENGTH);
    head.headers
        .extend(length.map(|it| (CONTENT_LENGTH, HeaderValue::from(it))));
    let request = Request::from_parts(head, RequestBody::new(Source::Http2(body, length)));
    let interim = Arc::clone(&exchange.interim);
    let mut handling = pin!(request::handle(request, exchange));
    let response = poll_fn(|context| -> Poll<Result<_, h2::Error>> {
        if let Poll::Ready(reason) = reply.poll_reset(context)? {
            return Poll::Ready(Err(reason.into()));
        }
        let polled = handling.as_mut().poll(context);
        for response in interim.take(context) {
            reply.send_informational(response)?;
        }
        polled.map(Ok)
    });
    let (mut head, body) = response.await?.into_parts();
    if !head.headers.contains_key(DATE)
        && let Ok(date) = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()))
    {
        head.headers.insert(DATE, date);
    }
    if let Some(length @ 1..) = body.size_hint().exact() {
        head.headers.insert(CONTENT_LENGTH, length.into());
    }
    let is_empty = body.is_end_stream();
    let stream = reply.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        Ok(())
    } else {
        send_body(body, stream).await
    }
}

async fn send_body(mut body: Outgoing, mut stream: SendStream<Bytes>) -> Result<(), h2::Error> {
    loop {
        let frame = tokio::select! {
            biased;
            frame = body.frame() => frame,
            reason = poll_fn(|it| stream.poll_reset(it)) => return Err(reason?.into()),
        };
        let data = match frame.map(|it| it.map(Frame::into_data)) {
            None => return stream.send_data(Bytes::new(), true),
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(frame))) => {
                let mut trailers = frame.into_trailers().unwrap_or_default();
                headers::remove_hop_by_hop(&mut trailers);
                return stream.send_trailers(trailers);
            }
            Some(Err(error)) => {
                let reason = error
                    .source()
                    .and_then(|it| it.downcast_ref::<h2::Error>()?.reason());
                let reason = reason.unwrap_or(Reason::INTERNAL_ERROR);
                stream.send_reset(reason);
                return Err(reason.into());
            }
        };
        // `h2` buffers without a limit, so wait until the window covers the earlier data.
        stream.reserve_capacity(data.len().min(1));
        while !data.is_empty() && stream.capacity() == 0 {
            poll_fn(|it| stream.poll_capacity(it))
                .await
                .ok_or(Reason::CANCEL)??;
        }
        let is_last = body.is_end_stream();
        stream.send_data(data, is_last)?;
        if is_last {
            return Ok(());
        }
    }
}
