//! Connections to backends, which can be ended from outside whatever protocol they carry.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// The open connections, also to backends that are draining.
#[derive(Default)]
pub(crate) struct BackendStreams(Mutex<HashMap<SocketAddr, Vec<Weak<Abort>>>>);

#[derive(Default)]
struct Abort {
    is_set: AtomicBool,
    /// One task reads and writes a connection.
    waker: AtomicWaker,
}

pub(crate) struct BackendStream {
    socket: TcpStream,
    abort: Arc<Abort>,
    is_http: bool,
}

impl BackendStreams {
    pub(crate) fn track(
        &self,
        address: SocketAddr,
        socket: TcpStream,
        is_http: bool,
    ) -> BackendStream {
        let abort = Arc::default();
        let mut all = self.0.lock();
        all.entry(address).or_default().push(Arc::downgrade(&abort));
        BackendStream {
            socket,
            abort,
            is_http,
        }
    }

    /// Ends the connections to these ports.
    pub(crate) fn abort(&self, ports: impl Iterator<Item = SocketAddr>) {
        for port in ports {
            let open = self.0.lock().remove(&port);
            for abort in open.iter().flatten().filter_map(Weak::upgrade) {
                abort.is_set.store(true, SeqCst);
                abort.waker.wake();
            }
        }
    }

    pub(crate) fn forget_closed(&self) {
        self.0.lock().retain(|_, open| {
            open.retain(|it| it.strong_count() > 0);
            !open.is_empty()
        });
    }
}

impl BackendStream {
    pub(crate) fn reset_on_drop(&self) -> io::Result<()> {
        SockRef::from(&self.socket).set_linger(Some(Duration::ZERO))
    }

    /// Discards the rest of an upload that the server has cut off. A write error would end the
    /// exchange before its early response is read (RFC 9112, section 9.5).
    fn or_discard(&self, written: io::Result<usize>, length: usize) -> io::Result<usize> {
        match written.as_ref().map_err(io::Error::kind) {
            Err(io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) if self.is_http => {
                Ok(length)
            }
            _ => written,
        }
    }

    /// Fails an operation that would wait on an aborted connection.
    fn or_abort<T>(
        &self,
        polled: Poll<io::Result<T>>,
        context: &Context<'_>,
    ) -> Poll<io::Result<T>> {
        if polled.is_pending() {
            self.abort.waker.register(context.waker());
            if self.abort.is_set.load(SeqCst) {
                // Otherwise Linux would deliver the failed request once the host is back.
                self.reset_on_drop()?;
                return Poll::Ready(Err(io::ErrorKind::HostUnreachable.into()));
            }
        }
        polled
    }
}

impl AsyncRead for BackendStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.socket).poll_read(context, buffer);
        self.or_abort(polled, context)
    }
}

impl AsyncWrite for BackendStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write(context, bytes);
        self.or_abort(polled, context)
            .map(|it| self.or_discard(it, bytes.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write_vectored(context, slices);
        let length = slices.iter().map(|it| it.len()).sum();
        self.or_abort(polled, context)
            .map(|it| self.or_discard(it, length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
