//! Virtual IPs of services, and the address at which tasks reach the agent's DNS server.
//!
//! A *frontend* is a virtual IP with a protocol and a port. One of two data planes leads it to its
//! backends: `nat` programs nftables, and `relay` copies bytes in user space for an agent that
//! lacks `nft`. `host_ports` is the proxy's part in publishing ports.
//!
//! *Guarantees*: the host's rules and routes are untouched until a task or a DNS client needs
//! them. From then on, no packet leaves the host with a virtual IP as its destination. The cost
//! of an update follows the changed services. *Caveats*: IPv4 only.
//!
//! Start with [`VirtualIps`], then `worker.rs`.

mod containers;
mod frontends;
mod handle;
mod holding;
mod host_ports;
mod nat;
mod paths;
mod plane;
mod relay;
mod rootless;
mod site;
mod worker;

pub use containers::{ContainerNetwork, OFFLINE_TASK};
pub use handle::{Attachment, ServeDns, Settings, VirtualIps};
pub use host_ports::HostPortService;
pub use site::{remove, repairs};
