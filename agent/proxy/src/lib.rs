//! The process that serves DNS, virtual IPs and Routes on a node, and its client.
//!
//! An agent starts one proxy and relays the kernel's changes to it. The proxy never talks to the
//! kernel, and keeps serving while the agent or the kernel is down. Its files are in `proxy/` in
//! the agent's data directory:
//!
//! ```text
//! control          the socket of the current proxy (control.rs)
//! catalog.jsonl    the last known services and routes (store.rs)
//! addresses.json   the ports that were picked for port 0 (listeners.rs)
//! ingress/         certificates and keys
//! iptables         exists while --firewall-allow may have rules (firewall_rules.rs)
//! tunnel.json      the peers that the tunnel reaches (tunnel/keeper.rs)
//! wireguard.key    the node's private key (tunnel/identity.rs)
//! policy           exists while the table of network policy may (policy/enforcer.rs)
//! restricted-ports.json   the agent's list of ports to close (restricted_ports.rs)
//! proxy.log        its log
//! ```
//!
//! Read `process.rs` first. [`dns`] is the DNS server, and [`vip`] serves virtual IPs.

mod control;
mod directory;
pub mod dns;
mod drain_link;
mod firewall_rules;
mod host_ports;
mod ingress_health;
mod listeners;
mod metrics;
mod node;
mod policy;
mod probes;
mod process;
mod restricted_ports;
mod roles;
mod saved_ruleset;
mod settings;
mod store;
mod sync;
mod tunnel;
pub mod vip;

pub use control::{
    Request, Status, attach, await_policy, await_restricted_ports, flows, open, read_frame,
    receive, request_stop, status, write_frame,
};
pub use directory::Directory;
pub use drain_link::{follow_successor, serve_predecessor};
pub use host_ports::{close_host_ports, open_host_ports};
pub use ingress_health::IngressHealth;
pub use policy::{Enforcer, remove_policy_table};
pub use probes::{Findings, Prober};
pub use process::{MODE, run};
pub use restricted_ports::{remove_port_filter, save_restricted_ports};
pub use roles::follow_roles;
pub use settings::{Launch, Settings, StartError, TELEMETRY, parse_network};
pub use tunnel::{TunnelKeeper, TunnelReport, tunnel_attributes};
