//! Serves UDP sockets and TCP listeners.
//!
//! *Guarantees:* a query that waits delays no other. Waiting queries and connections are
//! limited per socket, and end when its future is dropped.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use hickory_proto::op::ResponseCode;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::client_limit::Quota;
use super::server::Server;

const MAX_QUERY_BYTES: usize = 4096;
/// More than the forwarder admits, so a dead upstream server cannot block cluster names.
const MAX_WAITING: usize = 2048;
const WAITING_PER_CLIENT: usize = 256;
const MAX_CONNECTIONS: usize = 512;
const CONNECTIONS_PER_CLIENT: usize = 128;
/// The pipelined queries of one connection that are answered concurrently.
const PIPELINE: usize = 16;
/// The time to receive a query over TCP, or to send its response.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// The UDP queries that are read before their responses are sent. Waking a client costs more than
/// an answer, and a burst of responses wakes it once.
const BATCH: usize = 16;
const ERROR_PAUSE: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transport {
    Udp,
    Tcp,
}

impl Server {
    /// Serves both sockets until `shutdown`, then finishes the queries in progress.
    ///
    /// # Errors
    /// A socket cannot be registered with the runtime.
    pub async fn serve(
        &self,
        udp: std::net::UdpSocket,
        tcp: std::net::TcpListener,
        shutdown: impl Future<Output = ()>,
    ) -> io::Result<()> {
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        let (udp, tcp) = (UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?);
        let (mut waiting, mut connections) = (JoinSet::new(), JoinSet::new());
        tokio::select! {
            // UDP comes last, since under load it uses up the task's budget.
            biased;
            () = shutdown => {}
            () = self.accept(tcp, &mut connections) => {}
            () = self.receive(Arc::new(udp), &mut waiting) => {}
        }
        let finished = async {
            while waiting.join_next().await.is_some() {}
            while connections.join_next().await.is_some() {}
        };
        let _ = timeout(TCP_TIMEOUT, finished).await;
        Ok(())
    }

    async fn receive(&self, socket: Arc<UdpSocket>, waiting: &mut JoinSet<()>) {
        let mut packet = Vec::with_capacity(MAX_QUERY_BYTES);
        let (mut quota, mut responses) = (Quota::default(), Vec::with_capacity(BATCH));
        loop {
            packet.clear();
            let received = match responses.len() {
                0 => socket.recv_buf_from(&mut packet).await,
                BATCH => Err(io::ErrorKind::WouldBlock.into()),
                _ => socket.try_recv_buf_from(&mut packet),
            };
            let client = match received {
                Ok((_, client)) => client,
                Err(error) => {
                    for (response, client) in responses.drain(..) {
                        send(&socket, response, client);
                    }
                    if error.kind() != io::ErrorKind::WouldBlock {
                        tracing::warn!(%error, "cannot receive a DNS query");
                        sleep(ERROR_PAUSE).await;
                    }
                    continue;
                }
            };
            let mut defer = |request, waiting: &mut JoinSet<()>| {
                while waiting.try_join_next().is_some() {}
                let permit = quota.acquire(client.ip(), WAITING_PER_CLIENT);
                if permit.is_none() || waiting.len() >= MAX_WAITING {
                    return self.fail(&request, Transport::Udp, ResponseCode::ServFail);
                }
                let (server, socket, packet) = (self.clone(), Arc::clone(&socket), packet.clone());
                waiting.spawn(async move {
                    let answer = server.answer(&request, &packet, client.ip(), Transport::Udp);
                    send(&socket, answer.await, client);
                    drop(permit);
                });
                None
            };
            let response = match self.decode(&packet) {
                Ok(request) => self
                    .try_answer(&request, client.ip(), Transport::Udp, false)
                    .unwrap_or_else(|_| defer(request, waiting)),
                Err(response) => response,
            };
            responses.push((response, client));
        }
    }

    async fn accept(&self, listener: TcpListener, connections: &mut JoinSet<()>) {
        let mut quota = Quota::default();
        loop {
            while connections.try_join_next().is_some() {}
            if connections.len() >= MAX_CONNECTIONS {
                connections.join_next().await;
            }
            match listener.accept().await {
                Ok((stream, client)) => {
                    let Some(permit) = quota.acquire(client.ip(), CONNECTIONS_PER_CLIENT) else {
                        tracing::debug!(%client, "too many DNS connections from one client");
                        continue;
                    };
                    let server = self.clone();
                    connections.spawn(async move {
                        let _permit = permit;
                        if let Err(error) = server.converse(stream, client.ip()).await {
                            tracing::debug!(%error, %client, "a DNS connection closed");
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a DNS connection");
                    sleep(ERROR_PAUSE).await;
                }
            }
        }
    }

    /// Responds out of order (RFC 7766, 6.2.1.1), also after the client has finished sending.
    async fn converse(&self, stream: TcpStream, client: IpAddr) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let (reader, mut writer) = stream.into_split();
        let queries = stream::unfold(reader, |mut reader| async move {
            let packet = timeout(TCP_TIMEOUT, read_frame(&mut reader))
                .await
                .ok()?
                .ok()?;
            Some((packet, reader))
        });
        let responses = queries.map(|packet| async move {
            match self.decode(&packet) {
                Ok(request) => self.answer(&request, &packet, client, Transport::Tcp).await,
                Err(response) => response,
            }
        });
        let mut responses = std::pin::pin!(responses.buffer_unordered(PIPELINE));
        while let Some(response) = responses.next().await {
            let response = response.ok_or(io::ErrorKind::InvalidData)?;
            timeout(TCP_TIMEOUT, write_frame(&mut writer, &response)).await??;
        }
        Ok(())
    }
}

/// Never waits: a full buffer drops the response, as a congested network would.
fn send(socket: &UdpSocket, response: Option<Vec<u8>>, client: std::net::SocketAddr) {
    if let Some(Err(error)) = response.map(|it| socket.try_send_to(&it, client)) {
        tracing::debug!(%error, %client, "cannot send a DNS response");
    }
}

pub(crate) async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut packet = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut packet).await?;
    Ok(packet)
}

pub(crate) async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    packet: &[u8],
) -> io::Result<()> {
    let length = u16::try_from(packet.len()).map_err(io::Error::other)?;
    stream
        .write_all(&[&length.to_be_bytes(), packet].concat())
        .await
}
