//! Port mappings, masquerading and source checks for the containers of an agent.

use std::net::{Ipv4Addr, SocketAddrV4};

use crate::marks::{HAIRPIN_MARK, NODE_MARK, RELAYED_MARK};
use crate::network::PortScope;
use crate::nftables::transaction::Transaction;
use crate::routes::{is_local, local_addresses};
use crate::slirp::SLIRP_INTERFACE;
use crate::subnet::{INTERFACE, Subnet};
use crate::veth::PROCESS_GROUP;

/// The prefix of the tunnels between nodes. A rule for veth pairs also matches them.
pub(super) const TUNNEL: &str = "kelson-";
/// Where a process of a rootless agent finds the host's loopback.
const HOST_LOOPBACK: Ipv4Addr = Ipv4Addr::new(10, 0, 2, 2);

/// `tcp` or `udp`, and a port of the host.
pub(crate) type HostPort = (&'static str, u16);

/// What the fixed part of the table depends on.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) host: Option<Ipv4Addr>,
    pub(crate) subnet: Subnet,
    pub(crate) is_rootless: bool,
}

impl Settings {
    /// The addresses at which ports are published; `None` for all local ones. Call it in the host's
    /// namespace.
    pub(crate) fn addresses(&self) -> Option<Vec<Ipv4Addr>> {
        // Behind NAT, the advertised address is not one of the host's own.
        let mut all = match self.host.filter(|it| is_local(*it)) {
            Some(host) => [host].into(),
            None if self.is_rootless => local_addresses(),
            None => return None,
        };
        all.extend(self.host.into_iter().chain([self.subnet.gateway()]));
        Some(Vec::from_iter(all))
    }

    /// Defines the table without ports. `host_ports.rs` reads its sets and its map.
    ///
    /// Invalid packets are dropped because they miss NAT, and the reset that they would provoke
    /// could end a healthy connection.
    pub(crate) fn define(&self, addresses: Option<&[Ipv4Addr]>) -> String {
        let (veth, tunnel) = (format!("\"{INTERFACE}*\""), format!("\"{TUNNEL}*\""));
        let (to_host, addresses) = match addresses {
            Some(all) => {
                let all = Vec::from_iter(all.iter().map(Ipv4Addr::to_string)).join(", ");
                ("ip daddr @addresses", format!("elements = {{ {all} }};"))
            }
            None => ("fib daddr type local", String::new()),
        };
        let dnat = "dnat ip addr . port to meta l4proto . th dport map @ports";
        let subnet = self.subnet;
        let rootless = match self.is_rootless {
            true => rootless_chains(subnet),
            false => String::new(),
        };
        format!(
            "set addresses {{ type ipv4_addr; {addresses} }}
            set restricted {{ type inet_proto . inet_service; }}
            set loopback {{ type inet_proto . inet_service; }}
            map ports {{ type inet_proto . inet_service : ipv4_addr . inet_service; }}
            chain guard {{
                type filter hook prerouting priority -300
                iifname != {veth} accept
                ip daddr 127.0.0.0/8 drop
                ip saddr 127.0.0.0/8 drop
                iifname != {tunnel} fib saddr . iif oif missing drop
            }}
            chain inbound {{
                type nat hook prerouting priority -100
                ip daddr != 127.0.0.0/8 {to_host} {dnat}
            }}
            chain from_host {{
                type nat hook output priority -100
                {to_host} {dnat}
                ip daddr 127.0.0.1 meta l4proto . th dport @loopback {dnat}
            }}
            chain hairpin {{
                type filter hook prerouting priority -90
                ct state new ct status dnat iifname {veth} fib daddr . iif oif exists \
                    ct mark set ct mark | {HAIRPIN_MARK}
            }}
            chain unpublished {{
                type filter hook forward priority 0
                ct state established,related accept
                iifname {veth} ct state invalid drop
                oifname != {veth} accept
                iifname {veth} accept
                ct mark & {NODE_MARK} == 0 meta l4proto {{ tcp, udp }} \
                    meta l4proto . ct original proto-dst @restricted drop
                ct status dnat accept
                drop
            }}
            chain outbound {{
                type nat hook postrouting priority 100
                oifname != {veth} iifname {veth} masquerade
                oifname != {veth} oifname != \"lo\" ip saddr {subnet} masquerade
                oifname {veth} ct mark & {HAIRPIN_MARK} != 0 iifname {veth} masquerade
                oifname {veth} ip saddr 127.0.0.0/8 masquerade
            }}
            {rootless}"
        )
    }
}

/// Publishes a port. It becomes reachable together with its restriction.
pub(crate) fn map(change: &mut Transaction, port: HostPort, to: SocketAddrV4, scope: PortScope) {
    for set in sets_of(scope) {
        change.add_element(set, key(port));
    }
    let target = format_args!("{} . {}", to.ip(), to.port());
    change.add_mapping("ports", key(port), target);
}

pub(crate) fn unmap(change: &mut Transaction, port: HostPort, scope: PortScope) {
    for set in ["ports"].iter().chain(sets_of(scope)) {
        change.delete_element(set, key(port));
    }
}

fn key((protocol, port): HostPort) -> String {
    format!("{protocol} . {port}")
}

fn sets_of(scope: PortScope) -> &'static [&'static str] {
    match scope {
        PortScope::Node => &[],
        PortScope::Cluster => &["restricted"],
        PortScope::Loopback => &["restricted", "loopback"],
    }
}

/// The proxy relays host ports with its clients' addresses as the source, so replies are marked for
/// local delivery. A connection to a container that has just ended must not take the default route.
///
/// Network policy guards only task addresses, so a task with an address of the subnet is reachable
/// only through its host ports.
fn rootless_chains(subnet: Subnet) -> String {
    format!(
        "chain relayed {{
            type filter hook output priority -150
            ct state new meta l4proto != icmp oifname \"{SLIRP_INTERFACE}\" reject
            ct state new fib saddr type != local ct mark set ct mark | {RELAYED_MARK}
        }}
        chain relayed_replies {{
            type filter hook prerouting priority -150
            ct mark & {RELAYED_MARK} != 0 meta mark set {RELAYED_MARK}
        }}
        chain undeclared {{
            type filter hook forward priority 1
            ct state established,related accept
            ct status dnat accept
            ip daddr {subnet} drop
        }}
        chain host_loopback {{
            type nat hook prerouting priority -99
            iifgroup {PROCESS_GROUP} ip daddr {HOST_LOOPBACK} dnat to 127.0.0.1
        }}"
    )
}
