//! Closes restricted ports of the host's network to hosts outside the cluster.
//!
//! The table covers IPv6 too, because many programs bind `::` when they are told no address.

use std::net::IpAddr;

use crate::nftables::table::Contents;
use crate::subnet::INTERFACE;

/// Each port is a protocol and a number.
pub(crate) fn contents(
    ports: impl Iterator<Item = (&'static str, u16)>,
    nodes: impl Iterator<Item = IpAddr>,
) -> Contents {
    let ports = ports.map(|(protocol, number)| ("restricted", format!("{protocol} . {number}")));
    let nodes = nodes.map(|it| match it {
        IpAddr::V4(_) => ("nodes", it.to_string()),
        IpAddr::V6(_) => ("nodes6", it.to_string()),
    });
    Contents {
        definition: define(),
        elements: ports.chain(nodes).collect(),
    }
}

/// The pattern of the interfaces covers veth pairs and tunnels.
fn define() -> String {
    format!(
        "set restricted {{ type inet_proto . inet_service; }}
        set nodes {{ type ipv4_addr; }}
        set nodes6 {{ type ipv6_addr; }}
        chain admit {{
            ct state established,related accept
            iif lo accept
            iifname \"{INTERFACE}*\" accept
            ip saddr @nodes accept
            ip6 saddr @nodes6 accept
            drop
        }}
        chain input {{
            type filter hook input priority -5
            meta l4proto {{ tcp, udp }} meta l4proto . th dport @restricted goto admit
        }}"
    )
}
