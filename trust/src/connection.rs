//! A connection, plain or secure.

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

use crate::strangers::Place;

/// A write of fewer bytes than this may wait for more.
const LITTLE: usize = 1024;

/// A connection to a member or to a client.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    /// Ends it, where somebody has shown a certificate.
    distrust: Option<Distrust>,
    /// Given back when the connection ends.
    _place: Option<Place>,
    writes: Writes,
}

/// When little is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Writes {
    AtOnce,
    /// When the tasks that are ready have had their turn.
    Gathered,
    /// They have had it.
    Due,
}

/// Whether what was shown is believed no more: the certificate is nearly over, or its CA is gone.
pub(crate) struct Distrust {
    /// Absent once it is so.
    wait: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Distrust {
    pub(crate) fn new(wait: impl Future<Output = ()> + Send + 'static) -> Self {
        Self {
            wait: Some(Box::pin(wait)),
        }
    }

    fn has_come(&mut self, context: &mut Context<'_>) -> bool {
        let wait = self.wait.as_mut();
        if wait.is_some_and(|wait| wait.as_mut().poll(context).is_ready()) {
            self.wait = None;
        }
        self.wait.is_none()
    }
}

impl fmt::Debug for Distrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Distrust({})", self.wait.is_none())
    }
}

#[derive(Debug)]
enum Stream {
    Plain(TcpStream),
    Secure(Box<TlsStream<TcpStream>>),
}

impl Connection {
    pub(crate) fn plain(stream: TcpStream) -> Self {
        Self {
            stream: Stream::Plain(stream),
            distrust: None,
            _place: None,
            writes: Writes::AtOnce,
        }
    }

    pub(crate) fn secure(
        stream: impl Into<TlsStream<TcpStream>>,
        distrust: Option<Distrust>,
        place: Option<Place>,
    ) -> Self {
        Self {
            stream: Stream::Secure(Box::new(stream.into())),
            distrust,
            _place: place,
            writes: Writes::AtOnce,
        }
    }

    /// Has small writes wait until the tasks that are ready have had their turn, and for no clock:
    /// what many streams of it say at the same time is then one record and one call of the system.
    #[must_use]
    pub fn gathering(mut self) -> Self {
        self.writes = Writes::Gathered;
        self
    }

    /// Whether so many bytes are written now.
    fn poll_due(&mut self, context: &Context<'_>, bytes: usize) -> Poll<()> {
        match self.writes {
            Writes::Gathered if bytes < LITTLE => {
                self.writes = Writes::Due;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            Writes::Due => self.writes = Writes::Gathered,
            Writes::AtOnce | Writes::Gathered => {}
        }
        Poll::Ready(())
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Whoever serves a connection always reads from it, if only to hear of its end.
        let distrust = self.distrust.as_mut();
        if distrust.is_some_and(|distrust| distrust.has_come(context)) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            Stream::Secure(stream) => Pin::new(stream).poll_read(context, buffer),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_due(context, bytes.len()));
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Stream::Secure(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_due(context, parts.iter().map(|part| part.len()).sum()));
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_write_vectored(context, parts),
            Stream::Secure(stream) => Pin::new(stream).poll_write_vectored(context, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.stream {
            Stream::Plain(stream) => stream.is_write_vectored(),
            Stream::Secure(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_flush(context),
            Stream::Secure(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.stream {
            Stream::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Stream::Secure(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn whoever_is_ready_comes_before_a_small_write_of_a_connection_that_gathers() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for (gathers, bytes, waits) in [(true, 9, true), (true, LITTLE, false), (false, 9, false)] {
            let stream = TcpStream::connect(listener.local_addr().unwrap()).await;
            let mut connection = Connection::plain(stream.unwrap());
            if gathers {
                connection = connection.gathering();
            }
            let write = async move {
                for _ in 0..2 {
                    let has_run = Arc::new(AtomicBool::new(false));
                    let other = Arc::clone(&has_run);
                    tokio::spawn(async move { other.store(true, Ordering::Relaxed) });
                    connection.write_all(&vec![0; bytes]).await.unwrap();
                    assert_eq!(has_run.load(Ordering::Relaxed), waits);
                }
            };
            tokio::spawn(write).await.unwrap();
        }
    }
}
