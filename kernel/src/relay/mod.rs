//! RPCs between members outside Raft, chiefly the forwarding of proposals to the leader in one hop.
//!
//! `client.rs` makes the calls, `server.rs` serves them, and `peer_channels.rs` pools the
//! connections. `tunnel.rs` carries request streams to an agent's member.

mod client;
mod peer_channels;
mod server;
mod tunnel;

pub(crate) use client::Relays;
pub(crate) use peer_channels::PeerChannels;
pub(crate) use server::RelayService;
pub(crate) use tunnel::too_old;

/// The metadata key for the ID of the target cluster.
const CLUSTER_HEADER: &str = "kelson-cluster";
/// Maximum entries in flight on one stream.
const MAX_IN_FLIGHT: usize = 256;
