//! The user-space data plane, for nodes without nftables.
//!
//! The proxy listens at the virtual IPs in a network namespace of its own, the *hub*, so its
//! sockets never conflict with a task's. A veth pair routes the range there from each rootless
//! task, or from the host if the agent is root. Backends are dialed from the host's namespace.
//!
//! *Guarantees*: a successor adopts the hub, so a handover keeps connections. Without a hub, the
//! range is unreachable. *Caveats*: connections end if the proxy crashes.

mod budget;
mod dialer;
mod hub;
mod plane;
mod service_port;
mod sockets;
pub(crate) mod tcp;
pub(crate) mod udp;

pub(crate) use budget::Budget;
pub(crate) use dialer::Dialer;
pub(crate) use plane::Relay;
pub(crate) use sockets::Sockets;
