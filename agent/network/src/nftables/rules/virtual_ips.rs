//! Translates virtual IPs. A *frontend* is a virtual IP with a protocol and a port.
//!
//! The map `services` leads a frontend with N backends to the chain `tcp_N` or `udp_N`, which looks
//! up the frontend and a random number below N in a map of all backends. Services are thus only
//! map elements. With a chain for each, every run of `nft` would first list all of them.
//! Any other port goes the same way through `workloads` and `any_N`, and keeps its number.

use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use crate::nftables::transaction::Transaction;
use crate::subnet::INTERFACE;

/// The range from which agents pick the address of their name server. It is link-local, and clear
/// of the addresses that cloud providers use for their services.
pub const NAME_SERVERS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 18);
/// The log prefix of a SYN that is dropped because it has no backend.
pub const HELD: &str = "held";

/// Defines the table without frontends.
///
/// Packets are rejected only after all NAT chains, since another agent of this host may know
/// the address. Those that leave the node are masqueraded, because the source of the host's own
/// was chosen for the route to `lo`. The tunnel and the agent translate only what they must.
#[must_use]
pub fn define(range: Option<Ipv4Net>, name_server: Ipv4Addr) -> String {
    let range = range.unwrap_or(name_server.into());
    let lookup = "ip daddr . meta l4proto . th dport vmap @services";
    let backends = |protocol| {
        let address = format!("ip daddr . {protocol} dport");
        format!("typeof {address} . numgen random mod 2 : {address};")
    };
    let (tcp, udp) = (backends("tcp"), backends("udp"));
    format!(
        "map services {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
        map tcp_backends {{ {tcp} }}
        map udp_backends {{ {udp} }}
        map workloads {{ type ipv4_addr : verdict; }}
        map any_backends {{ typeof ip daddr . numgen random mod 2 : ip daddr; }}
        chain from_host {{
            type nat hook output priority -101
            {lookup}
            ip daddr vmap @workloads
        }}
        chain from_containers {{
            type nat hook prerouting priority -101
            iifname \"{INTERFACE}*\" {lookup}
            iifname \"{INTERFACE}*\" ip daddr vmap @workloads
        }}
        chain outbound {{
            type nat hook postrouting priority 99
            oifname \"{INTERFACE}*\" accept
            ct original ip daddr {range} oifname != \"lo\" masquerade fully-random
        }}
        chain refuse {{
            ct state invalid drop
            meta l4proto tcp reject with tcp reset
            reject
        }}
        chain unserved_output {{
            type filter hook output priority -1
            ip daddr {range} goto refuse
            ip daddr {name_server} goto refuse
        }}
        chain unserved_forward {{
            type filter hook forward priority -1
            ip daddr {range} goto refuse
            ip daddr {name_server} goto refuse
        }}"
    )
}

/// Names the chain for the frontends with `count` backends. `protocol` is `tcp`, `udp` or `any`.
#[must_use]
pub fn balancing_chain(protocol: &str, count: usize) -> String {
    format!("{protocol}_{count}")
}

/// Adds a [`balancing_chain`].
pub fn add_balancing_chain(change: &mut Transaction, protocol: &str, count: usize) {
    let target = match protocol {
        "any" => "to ip daddr".to_owned(),
        _ => format!("ip addr . port to ip daddr . {protocol} dport"),
    };
    let chain = balancing_chain(protocol, count);
    let rule = format!("dnat {target} . numgen random mod {count} map @{protocol}_backends");
    change.add_chain(&chain);
    change.append_rule(&chain, &rule);
}

/// Logs each new connection to an autoscaled service. NAT chains end at the first translation,
/// so of all tables of a host, only the one that translates it does.
///
/// A SYN that none has translated is logged by all, and then dropped. That precedes network
/// policy, which cannot judge a virtual IP.
#[must_use]
pub fn define_autoscaled(group: u16) -> Transaction {
    let syn = "tcp flags & (syn | ack) == syn ip daddr @autoscaled";
    let mut change = Transaction::default();
    change.add_set("autoscaled", "ipv4_addr");
    for (nat, hook, source) in [
        ("from_host", "output", String::new()),
        (
            "from_containers",
            "prerouting",
            format!("iifname \"{INTERFACE}*\""),
        ),
    ] {
        let count = format!("{source} ip daddr @autoscaled meta l4proto tcp log group {group}");
        change.prepend_rule(nat, &count);
        let (wake, hold) = (format!("wake_{nat}"), format!("hold_{nat}"));
        change.add_filter_chain(&wake, hook, -96);
        change.append_rule(
            &wake,
            &format!("{source} {syn} log prefix \"{HELD}\" group {group}"),
        );
        change.add_filter_chain(&hold, hook, -95);
        change.append_rule(&hold, &format!("{source} {syn} drop"));
    }
    change
}
