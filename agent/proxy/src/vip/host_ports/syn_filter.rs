//! A classic BPF program that keeps hosts outside the cluster from completing a TCP handshake.
//!
//! Recent kernels require `CAP_NET_ADMIN` for a filter on a TCP socket. Its size is limited, so it
//! can also pass addresses between those of two nodes. The check after `accept` covers both cases.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Once;

use kelson_agent_network::Netlink;
use socket2::{SockFilter, Socket};

/// Two such programs fit into 20 kB, the default of `net.core.optmem_max` on older kernels.
const MAX_RANGES: usize = 100;

const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const IF_EQUAL: u16 = 0x15;
const IF_ABOVE: u16 = 0x25;
const IF_AT_LEAST: u16 = 0x35;
const IF_SET: u16 = 0x45;
const PASS: SockFilter = SockFilter::new(0x06, 0, 0, u32::MAX);
const DROP: SockFilter = SockFilter::new(0x06, 0, 0, 0);

const TCP_FLAGS: u32 = 13;
const SYN: u32 = 2;
/// `SKF_AD_OFF + SKF_AD_IFINDEX`.
const INTERFACE: u32 = 0xffff_f008;
/// Relative to `SKF_NET_OFF`.
const SOURCE_ADDRESS: u32 = 0xfff0_0000 + 12;

/// Passes the SYNs of this host and of the nodes.
pub(super) struct SynFilter(Vec<SockFilter>);

impl SynFilter {
    pub(super) fn new(nodes: &BTreeSet<Ipv4Addr>) -> Self {
        // A jump has the number of instructions to skip if it holds, and if it does not.
        // Connections inherit the program, so all other segments pass first.
        let mut program = vec![
            SockFilter::new(LOAD_BYTE, 0, 0, TCP_FLAGS),
            SockFilter::new(IF_SET, 0, 2, SYN),
            SockFilter::new(LOAD_WORD, 0, 0, INTERFACE),
            SockFilter::new(IF_EQUAL, 0, 1, Netlink::LOOPBACK),
            PASS,
            SockFilter::new(LOAD_WORD, 0, 0, SOURCE_ADDRESS),
        ];
        for (first, last) in ranges(nodes) {
            program.extend([
                SockFilter::new(IF_ABOVE, 2, 0, last),
                SockFilter::new(IF_AT_LEAST, 0, 1, first),
                PASS,
            ]);
        }
        program.push(DROP);
        Self(program)
    }

    /// Replaces the filter of a listener. After a failure it has none, so new nodes can connect.
    pub(super) fn attach(&self, listener: &Socket) {
        if let Err(error) = listener.attach_filter(&self.0) {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| {
                tracing::info!(%error, "no SYN filter; restricted ports reset outside clients");
            });
            Self::detach(listener);
        }
    }

    pub(super) fn detach(listener: &Socket) {
        // It fails only if there is no filter.
        let _ = listener.detach_filter();
    }
}

/// Covers the nodes with at most [`MAX_RANGES`], which leave out the widest gaps.
fn ranges(nodes: &BTreeSet<Ipv4Addr>) -> Vec<(u32, u32)> {
    let all = Vec::from_iter(nodes.iter().map(|it| it.to_bits()));
    let gaps = BTreeSet::from_iter(all.iter().zip(all.iter().skip(1)).map(|(a, b)| (b - a, *b)));
    let starts = BTreeSet::from_iter(gaps.iter().rev().take(MAX_RANGES - 1).map(|it| it.1));
    all.chunk_by(|_, next| !starts.contains(next))
        .filter_map(|it| Some((*it.first()?, *it.last()?)))
        .collect()
}
