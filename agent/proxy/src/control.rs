//! The protocol of the control socket.
//!
//! A frame is a 32-bit big-endian length and JSON. A connection starts with one [`Request`].
//! `Status`, `HandOver`, `Drain` and `Stop` cross releases, so their messages can only gain fields.

use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::time::Duration;

use crate::vip::Attachment;
use kelson_model::agent::ProxyReport;
use kelson_model::id::TaskId;
use kelson_model::node_health::{NodeCondition, ProbeReport};
use kelson_model::policy_check::Flow;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::directory::Directory;
use crate::settings::Launch;

const MAX_FRAME_BYTES: u32 = 64 << 20;
/// How long a proxy may take to reply.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the start of a task waits for a proxy.
pub(crate) const ATTACH_TIMEOUT: Duration = Duration::from_secs(30);

/// The purpose of a connection.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Request {
    /// The proxy sends a [`Status`] every second.
    Status,
    /// The proxy sends `Interest`s and receives lists of `Change`s. It closes an earlier stream.
    Sync,
    /// The proxy connects a task to the cluster's network.
    Attach(Box<Attachment>),
    /// The proxy applies the agent's port mappings, and reports a failure of these ports.
    SyncPorts(Vec<u16>),
    /// The proxy sends the sockets of its host ports, and keeps serving them.
    HostPortSockets,
    /// The proxy replies once the network policy of the task at this address is installed.
    AwaitPolicy(IpAddr, TaskId),
    /// The proxy replies once it has applied the agent's list of restricted ports.
    AwaitRestrictedPorts,
    /// The proxy counts the tracked connections of containers.
    Flows,
    /// The proxy saves its catalog and sends its listeners. One more byte makes it drain and exit.
    HandOver,
    /// From a draining predecessor: the proxy receives `LoadReport`s and sends lists of `Change`s.
    Drain,
    /// The proxy removes its firewall rules and exits.
    Stop,
}

/// The state of a proxy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// What it was started with.
    pub launch: Launch,
    /// Its addresses and problems.
    pub report: ProxyReport,
    /// Whether an address that it could not bind is now free for a successor.
    pub wants_successor: bool,
    /// The lasting failures of its probes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub probes: Option<ProbeReport>,
    /// Present while the node's firewall drops the traffic of containers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked_containers: Option<NodeCondition>,
    /// Present while the tunnel to other nodes fails.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel: Option<NodeCondition>,
}

/// Reads one frame. Cancelling leaves the stream unusable.
///
/// # Errors
/// The stream ends, or the frame is too large.
pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await?;
    if length > MAX_FRAME_BYTES {
        return Err(io::Error::other(format!(
            "a frame of {length} bytes is too large"
        )));
    }
    let mut frame = vec![0; length as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

/// Writes one frame.
///
/// # Errors
/// The stream is closed.
pub async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), json: &[u8]) -> io::Result<()> {
    stream.write_all(&framed(json)?).await
}

fn framed(json: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(json.len()).map_err(io::Error::other)?;
    Ok([&length.to_be_bytes(), json].concat())
}

pub(crate) async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    write_frame(stream, &serde_json::to_vec(message)?).await
}

/// Reads one message.
///
/// # Errors
/// It is invalid, or does not arrive within ten seconds.
pub async fn receive<T: DeserializeOwned>(stream: &mut UnixStream) -> io::Result<T> {
    let frame = timeout(REPLY_TIMEOUT, read_frame(stream)).await??;
    Ok(serde_json::from_slice(&frame)?)
}

/// Sends a request to the proxy of an agent's data directory.
///
/// # Errors
/// No proxy listens.
pub async fn open(data_dir: &Path, request: &Request) -> io::Result<UnixStream> {
    let mut stream = Directory::of(data_dir).connect().await?;
    send(&mut stream, request).await?;
    Ok(stream)
}

pub(crate) fn open_blocking(
    directory: &Directory,
    request: &Request,
) -> io::Result<std::os::unix::net::UnixStream> {
    let mut stream = directory.connect_blocking()?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    stream.write_all(&framed(&serde_json::to_vec(request)?)?)?;
    Ok(stream)
}

/// Returns the proxy's status, and the stream of the following ones.
///
/// # Errors
/// No proxy replies.
pub async fn status(data_dir: &Path) -> io::Result<(Status, UnixStream)> {
    let mut stream = open(data_dir, &Request::Status).await?;
    Ok((receive(&mut stream).await?, stream))
}

/// Stops the proxy, and blocks until it has cleaned up.
///
/// # Errors
/// No proxy replies.
pub fn request_stop(data_dir: &Path) -> io::Result<()> {
    let mut stream = open_blocking(&Directory::of(data_dir), &Request::Stop)?;
    stream.read_to_end(&mut Vec::new()).map(drop)
}

/// Connects a task to the cluster's network, and returns its name server.
///
/// # Errors
/// The proxy cannot do that, or none has replied within 30 seconds.
pub async fn attach(data_dir: &Path, attachment: Attachment) -> Result<Ipv4Addr, String> {
    ask(data_dir, Request::Attach(Box::new(attachment))).await
}

/// Waits until the network policy of a task is installed.
///
/// # Errors
/// As for [`attach`].
pub async fn await_policy(data_dir: &Path, address: IpAddr, task: TaskId) -> Result<(), String> {
    ask(data_dir, Request::AwaitPolicy(address, task)).await
}

/// Waits until the ports of [`crate::save_restricted_ports`] are closed.
///
/// # Errors
/// As for [`attach`].
pub async fn await_restricted_ports(data_dir: &Path) -> Result<(), String> {
    ask(data_dir, Request::AwaitRestrictedPorts).await
}

/// Counts the tracked connections of the agent's containers.
///
/// # Errors
/// As for [`attach`].
pub async fn flows(data_dir: &Path) -> Result<Vec<(Flow, u64)>, String> {
    ask(data_dir, Request::Flows).await
}

/// Repeats a request until a proxy replies.
async fn ask<T: DeserializeOwned>(data_dir: &Path, request: Request) -> Result<T, String> {
    let deadline = Instant::now() + ATTACH_TIMEOUT;
    loop {
        let exchange = async {
            let frame = read_frame(&mut open(data_dir, &request).await?).await?;
            io::Result::Ok(serde_json::from_slice(&frame)?)
        };
        match timeout_at(deadline, exchange)
            .await
            .unwrap_or_else(|it| Err(it.into()))
        {
            Ok(reply) => return reply,
            Err(error) if Instant::now() >= deadline => {
                return Err(format!(
                    "cannot reach the network proxy: {error}; see `kelson status`"
                ));
            }
            Err(error) => tracing::debug!(%error, "waiting for the network proxy"),
        }
        sleep(Duration::from_millis(100)).await;
    }
}
