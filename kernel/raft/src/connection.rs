//! Serves other members' connections on the Raft threads, so that API load cannot delay heartbeats.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use super::dialer::{CONNECTION_WINDOW, STREAM_WINDOW};
use super::member::Member;
use super::service::{ServiceState, server};

/// Serves connections on the Raft runtime.
#[derive(Clone)]
pub struct RaftServer {
    receiver: Arc<ServiceState>,
    threads: Handle,
}

impl Member {
    /// Returns a server handle, which does not keep this member alive.
    #[must_use]
    pub fn raft_server(&self) -> RaftServer {
        RaftServer {
            receiver: Arc::clone(&self.inner.receiver),
            threads: self.inner.runtime.handle().clone(),
        }
    }
}

impl RaftServer {
    /// Spawns a task on the Raft threads, isolated from other load. It stops with the member.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.threads.spawn(work);
    }

    /// Serves one connection until it closes. If `peer_id` is authenticated, messages from any
    /// other sender are rejected. `open` runs on the Raft runtime and must register the connection
    /// there: move one from another runtime through its standard library type.
    pub fn serve<Io>(
        &self,
        peer_id: Option<u64>,
        open: impl FnOnce() -> io::Result<Io> + Send + 'static,
    ) where
        Io: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let service = server(Arc::clone(&self.receiver), peer_id);
        self.threads.spawn(async move {
            let connection = match open() {
                Ok(connection) => Incoming(connection),
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection from another member");
                    return;
                }
            };
            let served = Server::builder()
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .add_service(service)
                .serve_with_incoming(stream::iter([Ok::<_, io::Error>(connection)]));
            if let Err(error) = served.await {
                tracing::debug!(%error, "cannot serve a connection from another member");
            }
        });
    }
}

/// Adapts a connection for the gRPC server.
struct Incoming<Io>(Io);

impl<Io> Connected for Incoming<Io> {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl<Io: AsyncRead + Unpin> AsyncRead for Incoming<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<Io: AsyncWrite + Unpin> AsyncWrite for Incoming<Io> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
