//! The relay: what a member that does not lead hands to the one that does, one hop and no further.
//!
//! `outgoing.rs` is the side of the follower, `incoming.rs` that of the leader, `links.rs` the
//! connections to other members. `tunnel.rs` carries request streams to an agent's member.

mod incoming;
mod links;
mod outgoing;
mod tunnel;

pub(crate) use incoming::RelayService;
pub(crate) use links::Links;
pub(crate) use outgoing::Relays;
pub(crate) use tunnel::too_old;

/// The metadata that names the cluster which a call means.
const CLUSTER: &str = "kelson-cluster";
/// Entries of one stream that are under way at once.
const UNDER_WAY: usize = 256;
