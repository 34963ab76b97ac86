//! The bits that Kelson uses in packet marks and connection marks.
//!
//! All are in the top byte. Kubernetes and Cilium use the second byte, and Tailscale the third.

/// On a connection: it comes from a node of the cluster.
pub(crate) const NODE_MARK: u32 = 0x0100_0000;
/// On a connection: DNAT sends it back to the container that it came from.
pub(crate) const HAIRPIN_MARK: u32 = 0x0200_0000;
/// On both: it comes from the ingress.
pub(crate) const INGRESS_MARK: u32 = 0x0400_0000;
/// On both: it comes from a health check or a probe.
pub(crate) const PROBE_MARK: u32 = 0x0800_0000;
/// On a connection: network policy has cut it.
pub(crate) const CUT_MARK: u32 = 0x1000_0000;
/// On both: a rootless agent's proxy has opened the connection with the address of a client.
pub(crate) const RELAYED_MARK: u32 = 0x2000_0000;
/// On both; see `nftables/rules/tunnel.rs`.
pub(crate) const TUNNEL_MARK: u32 = 0x4000_0000;
