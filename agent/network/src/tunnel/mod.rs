//! The tunnel between nodes: one VXLAN or WireGuard device with static routes, and its table.
//!
//! *Guarantees*: the table is in place before the device. Traffic that belongs in the tunnel is
//! dropped while the device or a route is missing. All of it outlives the process that set it up.

mod device;
mod link;
pub(crate) mod spec;
mod wireguard;

pub use device::Tunnel;
pub use spec::{Encrypted, TunnelPeer, TunnelSpec};
pub use wireguard::{Key, public_key};
