//! The bytes of a client connection, with what hyper's HTTP/1 server lacks: interim responses,
//! explained syntax errors, telling a half-close from an abort, and a lingering close.
//!
//! *Assumes*: hyper flushes the stream in each poll, and only once its own buffer is empty.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use kelson_trust::HttpStream;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout};

use crate::client::Client;

/// TCP does not tell a half-close from a close. A client that still wants its response closes
/// its side right after the request.
const HALF_CLOSE_WINDOW: Duration = Duration::from_millis(500);
const LINGER_PAUSE: Duration = Duration::from_secs(2);
const MAX_LINGER: Duration = Duration::from_secs(30);

pub(crate) struct ClientStream {
    io: Box<dyn HttpStream>,
    client: Arc<Client>,
    /// Read, but not yet passed on.
    ahead: Vec<u8>,
    /// Written before anything else.
    pending: Vec<u8>,
    last_read: Instant,
}

impl ClientStream {
    pub(crate) fn new(io: Box<dyn HttpStream>, client: Arc<Client>) -> Self {
        Self {
            io,
            client,
            ahead: Vec::with_capacity(512),
            pending: Vec::new(),
            last_read: Instant::now(),
        }
    }

    /// Waits for the first bytes, and returns whether they start the preface of HTTP/2.
    pub(crate) async fn detect_http2(&mut self) -> io::Result<bool> {
        const PREFACE: &[u8] = b"PRI *";
        while self.ahead.len() < PREFACE.len() && self.io.read_buf(&mut self.ahead).await? > 0 {}
        self.last_read = Instant::now();
        let is_http2 = self.ahead.starts_with(PREFACE);
        self.client.stream.is_opaque.store(is_http2, Relaxed);
        Ok(is_http2)
    }

    /// Discards the rest of an upload. Closing with unread data sends a reset, which can destroy
    /// the response (RFC 9112, section 9.6).
    pub(crate) async fn linger(mut self) {
        if self.client.stream.lingers.load(Relaxed) {
            let (start, mut buffer) = (Instant::now(), vec![0; 64 << 10]);
            while start.elapsed() < MAX_LINGER
                && matches!(
                    timeout(LINGER_PAUSE, self.io.read(&mut buffer)).await,
                    Ok(Ok(1..))
                )
            {}
        }
    }

    fn poll_pending(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.pending.is_empty() {
            match ready!(Pin::new(&mut self.io).poll_write(context, &self.pending))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                count => drop(self.pending.drain(..count)),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Fails if the client has given up, so that its request to the backend is cancelled.
    fn check_abort(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let is_half_closed = &self.client.activity.is_half_closed;
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        if !self.ahead.is_empty()
            || is_half_closed.load(Relaxed)
            || Pin::new(&mut self.io)
                .poll_read(context, &mut buffer)?
                .is_pending()
        {
            return Ok(());
        }
        match buffer.filled() {
            [] if self.last_read.elapsed() > HALF_CLOSE_WINDOW => {
                return Err(io::ErrorKind::ConnectionAborted.into());
            }
            [] => is_half_closed.store(true, Relaxed),
            read => self.ahead.extend(read),
        }
        Ok(())
    }
}

/// Adds a body to the empty response with which hyper rejects a request that it cannot parse.
fn explain(response: &[u8]) -> Vec<u8> {
    let head = String::from_utf8_lossy(response);
    let body = match head.split(' ').nth(1) {
        Some("414" | "431") => "the request line or the headers are too large\n",
        _ => "the request is malformed; in a URL, percent-encode spaces, \", < and >\n",
    };
    let Some((before, after)) = head.split_once("content-length: 0") else {
        return response.to_vec();
    };
    format!(
        "{before}content-type: text/plain\r\ncontent-length: {}{after}{body}",
        body.len()
    )
    .into_bytes()
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buffer.remaining();
        let held = self.ahead.len().min(room);
        buffer.put_slice(self.ahead.drain(..held).as_slice());
        if held < room {
            let polled = Pin::new(&mut self.io).poll_read(context, buffer);
            if buffer.remaining() == room {
                return polled;
            }
        }
        self.last_read = Instant::now();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pending(context))?;
        let state = &self.client.stream;
        if state.is_responding.load(Relaxed) || state.is_opaque.load(Relaxed) {
            return Pin::new(&mut self.io).poll_write(context, bytes);
        }
        state.lingers.store(true, Relaxed);
        self.pending = explain(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Only HTTP/2 uses this.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_pending(context))?;
        Pin::new(&mut self.io).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let state = &this.client.stream;
        match state.exchanges.load(Relaxed) {
            _ if state.is_opaque.load(Relaxed) => {}
            0 => state.is_responding.store(false, Relaxed),
            _ => {
                this.pending.append(&mut state.interim());
                this.check_abort(context)?;
            }
        }
        ready!(this.poll_pending(context))?;
        Pin::new(&mut this.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_pending(context))?;
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
