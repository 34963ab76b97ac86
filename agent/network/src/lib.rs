//! Network namespaces and port mappings for the containers of a root agent.
//!
//! Each container has a routed veth pair with a /32 address, so there is no bridge to manage and
//! no shared link to spoof on. Host ports reach containers through DNAT in one nftables table per
//! agent. Traffic never passes through the agent, and continues while it restarts.
//!
//! *Guarantees*: a namespace is held only by descriptors and processes. When the last one goes,
//! Linux removes the veth pair with its address and route, so a crash cannot leak them. The host
//! interface is named after the address, which makes its creation the address allocation, also
//! among several agents on one host. *Caveats*: IPv4 only. IP forwarding is enabled and stays so.
//!
//! Start with [`Network`].

mod error;
mod firewall;
mod netlink;
mod network;
mod resolver;
mod subnet;
mod veth;

pub use error::NetworkError;
pub use firewall::check;
pub use network::{Network, PortMapping, Published};
pub use resolver::resolv_conf;
pub use subnet::Subnet;
pub use veth::Sandbox;
