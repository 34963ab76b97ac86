//! Creates gRPC channels to other members.

use std::fmt;
use std::time::Duration;

use tonic::transport::{Channel, Endpoint};

/// How long a connection may take to be made.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
/// A connection with open streams is pinged after this much silence.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the answer to that may take.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// The flow-control window of a stream.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;
/// The flow-control window of a connection.
pub(super) const CONNECTION_WINDOW: u32 = 8 << 20;

/// The traffic class of a connection. Election traffic never queues behind entries or snapshots,
/// and neither queues behind API calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Votes, heartbeats and read indexes.
    Urgent,
    /// Entries and snapshots.
    Bulk,
    /// Calls to the regular API.
    Api,
}

/// Why there is no channel to an address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot dial '{address}': {reason}")]
pub struct DialError {
    /// The address, `host:port`.
    pub address: String,
    /// What is wrong with it, or with what is needed to reach it.
    pub reason: String,
}

/// Makes channels to other members. A channel connects when it is first used, and again when the
/// connection was lost.
pub trait Dialer: fmt::Debug + Send + Sync + 'static {
    /// Creates a channel to a member. It is called in a Tokio runtime and must not block.
    ///
    /// # Errors
    /// The address is invalid.
    fn dial(&self, member: u64, address: &str, lane: Lane) -> Result<Channel, DialError>;
}

/// Dials without encryption.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlainDialer;

impl Dialer for PlainDialer {
    fn dial(&self, _member: u64, address: &str, _lane: Lane) -> Result<Channel, DialError> {
        Ok(endpoint("http", address)?.connect_lazy())
    }
}

/// Creates an endpoint with the settings for all member connections, including `TCP_NODELAY` and
/// keepalives.
///
/// # Errors
/// The address is invalid.
pub fn endpoint(scheme: &str, address: &str) -> Result<Endpoint, DialError> {
    let endpoint =
        Endpoint::from_shared(format!("{scheme}://{address}")).map_err(|error| DialError {
            address: address.to_owned(),
            reason: error.to_string(),
        })?;
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(false)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW))
}
