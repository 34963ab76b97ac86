//! What a tunnel should be.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::wireguard::Key;
use crate::subnet::INTERFACE;

/// The desired tunnel of one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TunnelSpec {
    /// The cluster's VXLAN network identifier, which also names the device.
    pub id: u32,
    /// The UDP port on all hosts.
    pub port: u16,
    /// A second UDP port on which this host accepts VXLAN. It stays available to tasks.
    pub fallback_port: u16,
    /// The MTU between hosts; by default, that of the uplink.
    pub mtu: Option<u32>,
    /// This host's address.
    pub address: Ipv4Addr,
    /// This host's /24 blocks. The first holds its source address.
    pub blocks: Vec<Ipv4Net>,
    /// The networks that must not take the default route.
    pub ranges: Vec<Ipv4Net>,
    /// The other hosts on the tunnel, by address.
    pub peers: BTreeMap<Ipv4Addr, TunnelPeer>,
    /// Present if clear text is forbidden.
    pub encrypted: Option<Encrypted>,
}

/// Another host on the tunnel.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TunnelPeer {
    /// Its blocks.
    pub blocks: Vec<Ipv4Net>,
    /// Its [`TunnelSpec::fallback_port`].
    pub fallback_port: u16,
    /// Whether VXLAN is sent to that port.
    pub uses_fallback: bool,
    /// Its public key, with encryption.
    pub key: Option<Key>,
}

/// What encryption adds. Ports are inclusive ranges, which may overlap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Encrypted {
    /// This host's private key. Without one, it only drops the traffic.
    pub key: Option<Key>,
    /// The host ports of this host's tasks.
    pub own_ports: BTreeSet<(u16, u16)>,
    /// Those of all other hosts, also of the ones that cannot encrypt.
    pub host_ports: BTreeMap<Ipv4Addr, BTreeSet<(u16, u16)>>,
}

impl TunnelSpec {
    /// An ICMP echo with this tag at byte 12 takes the tunnel port in both directions, whichever
    /// port other traffic takes.
    pub const PRIMARY_TAG: [u8; 4] = *b"kls1";
    /// The same for the fallback ports.
    pub const FALLBACK_TAG: [u8; 4] = *b"kls2";

    /// The port to which VXLAN for a peer is sent.
    pub(super) fn port_of(&self, peer: &TunnelPeer) -> u16 {
        match peer.uses_fallback {
            true => peer.fallback_port,
            false => self.port,
        }
    }

    /// The address that stands for the host in one of its blocks.
    #[must_use]
    pub fn host_in(block: &Ipv4Net) -> Ipv4Addr {
        Ipv4Addr::from_bits(block.network().to_bits() | 1)
    }

    pub(crate) fn source(&self) -> Option<Ipv4Addr> {
        self.blocks.first().map(Self::host_in)
    }

    /// Differs between tunnels that cannot share a device. It is stored as the device's group.
    pub(super) fn fingerprint(&self) -> u32 {
        let fixed = format!(
            "{} {} {}",
            self.port,
            self.address,
            self.encrypted.is_some()
        );
        crc32c::crc32c(fixed.as_bytes()) >> 1
    }
}

pub(crate) fn device_name(id: u32) -> String {
    format!("{INTERFACE}-{id:08x}")
}
