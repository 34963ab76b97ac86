//! Sends ICMP echo requests that fill the tunnel's MTU, to each peer's address on the tunnel.
//!
//! Linux answers them, so a peer needs no running proxy. A peer that misses one also gets a small
//! one, and one outside the tunnel, which tell a low MTU and a blocked port from a lost node.
//! With VXLAN, it gets one more on each of its two ports, and traffic moves to one that answers.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use kelson_agent_network::TunnelSpec;
use rustix::net::sockopt::{set_socket_recv_buffer_size_force, set_socket_send_buffer_size_force};
use socket2::{Domain, Protocol, Socket, Type};

/// A peer that misses this many probes in a row is not used.
const MAX_MISSES: u32 = 4;
/// After this many, it is reported if it answers a smaller probe.
const LASTING_MISSES: u32 = 20;
/// After this many, a lost node would have lost its lease too.
const SILENT_MISSES: u32 = 90;
/// The peers of one round, and again those among the rest whose state is in doubt.
const BATCH: usize = 64;
const BUFFER_BYTES: usize = 4 << 20;
/// Bounds the work if the host gets a flood of other ICMP.
const MAX_REPLIES: usize = 8192;
const IP_HEADER: usize = 20;
const ECHO_REQUEST: u8 = 8;
/// The kinds of probes, which are their sequence numbers.
const FULL: u8 = 0;
const SMALL: u8 = 1;
const OUTSIDE: u8 = 2;
const PRIMARY: u8 = 3;
const FALLBACK: u8 = 4;

/// Why the tunnel to a peer fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Blocked,
    Mtu,
    /// The tunnel port is blocked, but the fallback port carries the traffic.
    Bypassed,
}

#[derive(Debug, Default)]
struct Peer {
    /// The probes since its last full-size answer.
    misses: u32,
    /// Its answers to small and outside probes since then.
    small: u32,
    outside: u32,
}

#[derive(Debug, Default)]
pub(super) struct TunnelProber {
    /// A raw socket, which has the same calls.
    socket: Option<UdpSocket>,
    peers: BTreeMap<Ipv4Addr, Peer>,
    rounds: usize,
    pub(super) verified: BTreeSet<Ipv4Addr>,
    /// The peers that are reached on their fallback ports, and for how many rounds.
    pub(super) on_fallback: BTreeMap<Ipv4Addr, u32>,
}

impl TunnelProber {
    /// Reads the replies so far. Returns whether a peer has moved to its other port.
    pub(super) fn receive(&mut self, targets: &BTreeMap<Ipv4Addr, Ipv4Addr>) -> bool {
        let Some(socket) = &self.socket else {
            return false;
        };
        let mut is_primary_open = BTreeMap::<_, bool>::new();
        let mut packet = [0; IP_HEADER + 12];
        for _ in 0..MAX_REPLIES {
            let Ok((length, source)) = socket.recv_from(&mut packet) else {
                break;
            };
            let Some(&[0, 0, _, _, high, low, 0, kind, a, b, c, d]) = packet.get(IP_HEADER..length)
            else {
                continue;
            };
            let address = Ipv4Addr::new(a, b, c, d);
            let Some(peer) = self
                .peers
                .get_mut(&address)
                .filter(|_| [high, low] == identifier())
            else {
                continue;
            };
            match kind {
                FULL => {
                    *peer = Peer::default();
                    if self.verified.insert(address) {
                        tracing::info!(%address, "the tunnel reaches a node");
                    }
                }
                SMALL => peer.small = peer.small.saturating_add(1),
                OUTSIDE => peer.outside = peer.outside.saturating_add(1),
                PRIMARY | FALLBACK
                    if targets.get(&address).is_some_and(|it| *it == source.ip()) =>
                {
                    *is_primary_open.entry(address).or_default() |= kind == PRIMARY;
                }
                _ => {}
            }
        }
        is_primary_open
            .retain(|address, is_open| *is_open == self.on_fallback.contains_key(address));
        for address in is_primary_open.keys() {
            self.switch_port(*address);
        }
        !is_primary_open.is_empty()
    }

    fn switch_port(&mut self, address: Ipv4Addr) {
        if self.on_fallback.remove(&address).is_some() {
            tracing::info!(%address, "the tunnel port of a node is reachable again");
        } else {
            tracing::warn!(%address, "the tunnel port of a node is blocked; using its fallback port");
            self.on_fallback.insert(address, 0);
        }
        // The misses were on the other port, and replies pass only once the peer has switched too.
        if let Some(peer) = self.peers.get_mut(&address) {
            peer.misses = peer.misses.min(1);
        }
    }

    /// Sends a round. `targets` has the address on the tunnel of each peer.
    pub(super) fn send(
        &mut self,
        targets: &BTreeMap<Ipv4Addr, Ipv4Addr>,
        mtu: u32,
        has_fallback: bool,
    ) -> io::Result<()> {
        self.peers.retain(|it, _| targets.contains_key(it));
        self.verified.retain(|it| targets.contains_key(it));
        self.on_fallback.retain(|it, rounds| {
            *rounds = rounds.saturating_add(1);
            has_fallback && targets.contains_key(it)
        });
        if targets.is_empty() {
            self.socket = None;
            return Ok(());
        }
        let socket = self.socket.take().map_or_else(open, Ok)?;
        self.rounds = (self.rounds + 1) % targets.len().div_ceil(BATCH);
        let in_doubt = targets.iter().filter(|it| {
            self.peers
                .get(it.0)
                .is_none_or(|it| (1..=LASTING_MISSES).contains(&it.misses))
        });
        let in_turn = targets.iter().skip(self.rounds * BATCH).take(BATCH);
        for (address, inner) in BTreeMap::from_iter(in_doubt.take(BATCH).chain(in_turn)) {
            let peer = self.peers.entry(*address).or_default();
            if peer.misses >= MAX_MISSES && self.verified.remove(address) {
                tracing::warn!(%address, "the tunnel no longer reaches a node");
            }
            let mut probes = vec![(FULL, inner, mtu)];
            if peer.misses > 0 {
                probes.extend([(SMALL, inner, 0), (OUTSIDE, address, 0)]);
            }
            if has_fallback && (peer.misses > 0 || self.on_fallback.contains_key(address)) {
                probes.extend([(PRIMARY, inner, 0), (FALLBACK, inner, 0)]);
            }
            for (kind, to, size) in probes {
                // A probe that cannot be sent counts as missed.
                let _ = socket.send_to(&echo(kind, *address, size as usize), (*to, 0));
            }
            peer.misses = peer.misses.saturating_add(1);
        }
        self.socket = Some(socket);
        Ok(())
    }

    /// The peers that have missed their last probes.
    pub(super) fn suspects(&self) -> BTreeSet<Ipv4Addr> {
        self.peers
            .iter()
            .filter(|it| it.1.misses > 1)
            .map(|it| *it.0)
            .collect()
    }

    /// The lasting failure of a peer whose agent is ready.
    pub(super) fn failure(&self, address: Ipv4Addr) -> Option<Failure> {
        let peer = self.peers.get(&address)?;
        if peer.small >= LASTING_MISSES {
            return Some(Failure::Mtu);
        }
        if peer.outside > LASTING_MISSES || peer.misses >= SILENT_MISSES {
            return Some(Failure::Blocked);
        }
        let is_lasting = *self.on_fallback.get(&address)? >= LASTING_MISSES;
        (is_lasting && self.verified.contains(&address)).then_some(Failure::Bypassed)
    }

    /// Forgets how long a peer has failed, so that it is not reported as soon as it returns.
    pub(super) fn excuse(&mut self, address: Ipv4Addr) {
        if let Some(peer) = self.peers.get_mut(&address) {
            *peer = Peer {
                misses: peer.misses.min(LASTING_MISSES + 1),
                ..Peer::default()
            };
        }
    }
}

fn open() -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4))?;
    set_socket_recv_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| socket.set_recv_buffer_size(BUFFER_BYTES))?;
    // Probes wait here while a lost neighbor does not answer ARP, and must not hold up the others.
    set_socket_send_buffer_size_force(&socket, BUFFER_BYTES)
        .or_else(|_| socket.set_send_buffer_size(BUFFER_BYTES))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

fn identifier() -> [u8; 2] {
    let [.., high, low] = std::process::id().to_be_bytes();
    [high, low]
}

/// An echo request that names its peer, padded so that the IP packet has `size` bytes.
fn echo(kind: u8, peer: Ipv4Addr, size: usize) -> Vec<u8> {
    let [a, b, c, d] = peer.octets();
    let tag = match kind {
        PRIMARY => TunnelSpec::PRIMARY_TAG,
        FALLBACK => TunnelSpec::FALLBACK_TAG,
        _ => [0; 4],
    };
    let mut words = [
        [ECHO_REQUEST, 0],
        [0, 0],
        identifier(),
        [0, kind],
        [a, b],
        [c, d],
        [tag[0], tag[1]],
        [tag[2], tag[3]],
    ];
    let sum = words.iter().fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*word));
        sum + u16::from(carry)
    });
    words[1] = (!sum).to_be_bytes();
    let mut packet = words.concat();
    packet.resize(packet.len().max(size.saturating_sub(IP_HEADER)), 0);
    packet
}
