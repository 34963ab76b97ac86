//! Network namespaces and port mappings for the containers of an agent.
//!
//! Each container has a routed veth pair with a /32 address, so there is no bridge to manage and
//! no shared link to spoof on. Host ports reach containers through DNAT in one nftables table per
//! agent. Traffic never passes through the agent, and continues while it restarts. A rootless agent
//! has all of this in a namespace of its own instead of the host's (`rootless.rs`).
//!
//! *Guarantees*: a namespace is held only by descriptors and processes. When the last one goes,
//! Linux removes the veth pair with its address and route, so a crash cannot leak them. The host
//! interface is named after the address, which makes its creation the address allocation, also
//! among several agents on one host. *Caveats*: IPv4 only. IP forwarding is enabled and stays so.
//!
//! Start with [`Network`]. All of Kelson's firewall rules, also those of the proxy, are in
//! [`nftables`]. Virtual IPs also use [`Netlink`] and [`HostPorts`].

mod conntrack;
mod error;
mod host_firewall;
mod host_ports;
mod marks;
mod netlink;
mod netns;
mod network;
mod nfnetlink;
pub mod nftables;
mod node_filter;
mod offline;
mod origin;
mod orphans;
mod port_filter;
mod resolver;
mod rootless;
mod routes;
mod slirp;
mod socket_abort;
mod subnet;
mod syn_log;
mod syn_packet;
mod sysctl;
mod tunnel;
mod veth;

pub use conntrack::TrackedFlow;
pub use conntrack::delete_flows;
pub use conntrack::{StaleFlows, find_flows};
pub use error::NetworkError;
pub use host_firewall::HostFirewall;
pub use host_ports::HostPorts;
pub use netlink::{Netlink, NextHop};
pub use netns::Netns;
pub use network::{Network, PortMapping, PortScope, Published, ROOTLESS_MTU};
pub use nftables::{Integrity, agent_id, check, lists_twin};
pub use node_filter::NodeFilter;
pub use offline::set_up_offline;
pub use origin::Origin;
pub use orphans::release_orphaned_ports;
pub use port_filter::{BoundPort, PortFilter};
pub use resolver::{cluster_nsswitch_conf, cluster_resolv_conf, resolv_conf};
pub use routes::{HostRoute, is_local, local_addresses, uplink_mtu};
pub use slirp::{SHARED_SLIRP_OPTION, SLIRP_INTERFACE, kill_slirp, probe_slirp};
pub use socket_abort::abort_socket;
pub use subnet::Subnet;
pub use syn_log::SynLog;
pub use syn_packet::{PacketSender, Syn};
pub use sysctl::keep_half_closed_connections;
pub use tunnel::{Encrypted, Key, Tunnel, TunnelPeer, TunnelSpec, public_key};
pub use veth::{Sandbox, interface_of};
