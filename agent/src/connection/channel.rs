//! Creates gRPC channels to the kernel.

use std::time::Duration;

use kelson_trust::{Address, Dialer};
use tonic::transport::{Channel, Endpoint};

/// The keepalive interval and timeout.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// A lazy channel that connects on first use, and reconnects to whichever member answers.
pub(crate) fn channel(dialer: &Dialer) -> Channel {
    endpoint().connect_with_connector_lazy(dialer.clone())
}

/// An established connection to the member that this agent was redirected to.
#[derive(Debug)]
pub(crate) struct MemberConnection {
    pub(crate) address: Address,
    pub(crate) channel: Channel,
}

/// Connects to exactly this member; `None` on failure.
pub(crate) async fn connect_to_member(dialer: Dialer, address: String) -> Option<MemberConnection> {
    let address: Address = address.parse().ok()?;
    let dialer = dialer.at(address.clone());
    let connected = endpoint().connect_with_connector(dialer).await;
    let log_failure = |error: &_| tracing::debug!(%address, ?error, "cannot move to another kernel member; keeping the current session");
    let channel = connected.inspect_err(log_failure).ok()?;
    Some(MemberConnection { address, channel })
}

fn endpoint() -> Endpoint {
    // A placeholder: the dialer chooses the address.
    Endpoint::from_static("http://members.kelson.internal")
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true)
}
