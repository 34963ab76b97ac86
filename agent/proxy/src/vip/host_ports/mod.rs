//! The proxy's part in publishing the ports that the agent has mapped in its nftables table.
//!
//! For a root agent, Linux forwards them, and the proxy only admits the cluster's nodes to the
//! restricted ones. For a rootless agent, the proxy listens on the host and relays into the agent's
//! namespace. Start with `service.rs`.

mod listeners;
mod service;
mod syn_filter;
mod transparent;
mod worker;

pub use service::HostPortService;
