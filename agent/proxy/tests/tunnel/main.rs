//! Tunnels between hosts in network namespaces, with real containers and traffic.

#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod fallback;
mod hosts;
mod vxlan;
mod wireguard;
