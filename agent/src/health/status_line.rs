//! Records the status line of a response that an HTTP parser may reject.
//!
//! Health endpoints are often scripts, such as `echo HTTP/1.1 200 OK | nc -l`, which answer before
//! the request and never finish their headers. The status line alone decides such a check.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use kelson_trust::HttpStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

/// How many bytes of a response are recorded.
const MAX_STATUS_LINE: usize = 1024;

/// A connection that publishes the first bytes read, and reads nothing before the request is sent.
pub(super) struct Recorder {
    stream: Box<dyn HttpStream>,
    start: watch::Sender<Vec<u8>>,
    has_written: bool,
    reader: Option<Waker>,
}

impl Recorder {
    pub(super) fn new(stream: Box<dyn HttpStream>, start: watch::Sender<Vec<u8>>) -> Self {
        Self {
            stream,
            start,
            has_written: false,
            reader: None,
        }
    }
}

impl AsyncRead for Recorder {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.reader = Some(context.waker().clone());
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.start.send_modify(|start| {
            let wanted = MAX_STATUS_LINE.saturating_sub(start.len());
            start.extend(buffer.filled().iter().skip(before).take(wanted));
        });
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Recorder {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes));
        self.has_written = true;
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Whether the recorded bytes hold all of the status line that will be read.
pub(super) fn is_complete(start: &[u8]) -> bool {
    start.contains(&b'\n') || start.len() >= MAX_STATUS_LINE
}

pub(super) fn parse_status(line: &[u8]) -> Option<u16> {
    let text = std::str::from_utf8(line.split(|byte| *byte == b'\n').next()?).ok()?;
    let mut words = text.split_ascii_whitespace();
    words
        .next()
        .filter(|version| version.starts_with("HTTP/1."))?;
    words
        .next()
        .filter(|status| status.len() == 3)?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_status_line_is_parsed() {
        assert_eq!(
            parse_status(b"HTTP/1.1 204 No Content\r\nX: y\r\n"),
            Some(204)
        );
        assert_eq!(parse_status(b"HTTP/1.0 503\r\n"), Some(503));
        assert_eq!(parse_status(b"SSH-2.0-x\r\n"), None);
        assert_eq!(parse_status(b""), None);
        assert_eq!(parse_status(b"HTTP/1.1 2000 x\r\n"), None);
    }
}
