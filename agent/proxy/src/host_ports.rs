//! The control requests for host ports: from the agent, and between two proxies.

use std::io::{self, ErrorKind, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kelson_backoff::Backoff;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use socket2::Socket;
use tokio::io::Interest;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

use crate::control::{ATTACH_TIMEOUT, Request, open, open_blocking, receive};
use crate::directory::Directory;

/// How long a port can stay bound by an exiting slirp4netns, or by a proxy that is being replaced.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const SOCKETS_PER_MESSAGE: usize = 128;
const SPACE: usize = rustix::cmsg_space!(ScmRights(SOCKETS_PER_MESSAGE));

/// Waits until the proxy serves these ports, which the agent has mapped.
///
/// # Errors
/// It cannot, or no proxy has replied within 30 seconds.
pub async fn open_host_ports(data_dir: &Path, ports: Vec<u16>) -> Result<(), String> {
    let (request, since) = (Request::SyncPorts(ports), Instant::now());
    let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));
    loop {
        let (failure, limit) = match exchange(data_dir, &request).await {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(failure)) => (failure, RELEASE_TIMEOUT),
            Err(error) => (
                format!("cannot reach the network proxy: {error}; see `kelson status`"),
                ATTACH_TIMEOUT,
            ),
        };
        if since.elapsed() >= limit {
            return Err(failure);
        }
        tracing::debug!(failure, "waiting for host ports");
        sleep(backoff.next_delay()).await;
    }
}

/// Waits until the proxy has closed the ports that are no longer mapped.
///
/// # Errors
/// A proxy is running and does not confirm it.
pub async fn close_host_ports(data_dir: &Path) -> io::Result<()> {
    match exchange(data_dir, &Request::SyncPorts(Vec::new())).await {
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::NotFound | ErrorKind::ConnectionRefused
            ) =>
        {
            Ok(())
        }
        reply => reply?.map_err(io::Error::other),
    }
}

async fn exchange(data_dir: &Path, request: &Request) -> io::Result<Result<(), String>> {
    receive(&mut open(data_dir, request).await?).await
}

pub(crate) async fn send_sockets(stream: &UnixStream, sockets: &[Arc<Socket>]) -> io::Result<()> {
    for part in sockets.chunks(SOCKETS_PER_MESSAGE) {
        let send = || {
            let descriptors = Vec::from_iter(part.iter().map(|it| it.as_fd()));
            let mut space = [MaybeUninit::uninit(); SPACE];
            let mut ancillary = SendAncillaryBuffer::new(&mut space);
            ancillary.push(SendAncillaryMessage::ScmRights(&descriptors));
            Ok(sendmsg(
                stream,
                &[IoSlice::new(&[0])],
                &mut ancillary,
                SendFlags::NOSIGNAL,
            )?)
        };
        stream.async_io(Interest::WRITABLE, send).await?;
    }
    Ok(())
}

/// Gets the sockets of the running proxy, if there is one. Blocks.
pub(crate) fn inherit_sockets(directory: &Directory) -> io::Result<Vec<Socket>> {
    let mut sockets = Vec::new();
    let Ok(stream) = open_blocking(directory, &Request::HostPortSockets) else {
        return Ok(sockets);
    };
    loop {
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut ancillary = RecvAncillaryBuffer::new(&mut space);
        recvmsg(
            &stream,
            &mut [IoSliceMut::new(&mut [0])],
            &mut ancillary,
            RecvFlags::CMSG_CLOEXEC,
        )?;
        match ancillary.drain().next() {
            Some(RecvAncillaryMessage::ScmRights(all)) => sockets.extend(all.map(Socket::from)),
            _ => return Ok(sockets),
        }
    }
}
