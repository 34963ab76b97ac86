//! The fixed part of network policy. The proxy compiles allow lists into further chains and sets.

use super::containers::TUNNEL;
use super::virtual_ips::NAME_SERVERS;
use crate::conntrack::TrackedFlow;
use crate::origin::Origin;
use crate::subnet::INTERFACE;

/// The type of a set of addresses.
pub const ADDRESS: &str = "ipv4_addr";
/// The type of a set of addresses with a protocol and a port.
pub const ADDRESS_AND_PORT: &str = "ipv4_addr . inet_proto . inet_service";
/// An empty chain that each new connection passes before the allow lists.
pub const PAUSED: &str = "paused";

/// Defines the table without tasks.
///
/// Source translation precedes that of the tunnel, and destination translation follows that of
/// virtual IPs. Identities rest on source addresses, so `sources` repeats the checks of the agent's
/// table, which a firewall reload deletes while the agent is down.
#[must_use]
pub fn define() -> String {
    let (ingress, probe, cut) = (Origin::Ingress.bit(), Origin::Probe.bit(), TrackedFlow::CUT);
    // The first pattern includes the second.
    let (veth, tunnel) = (format!("\"{INTERFACE}*\""), format!("\"{TUNNEL}*\""));
    let redirect = "dnat ip addr . port to ip daddr . meta l4proto . th dport map @host_ports";
    let own = ingress | probe;
    let tracked = format!(
        "ct mark & {cut} != 0 tcp flags & rst == 0 reject with tcp reset
         ct state established,related accept"
    );
    format!(
        "set tasks {{ type {ADDRESS}; }}
        set hosts {{ type {ADDRESS}; }}
        set nodes {{ type {ADDRESS}; }}
        set ingresses {{ type {ADDRESS}; }}
        set probers {{ type {ADDRESS}; }}
        set declared {{ type {ADDRESS_AND_PORT}; }}
        map clients {{ type {ADDRESS} : verdict; }}
        map servers {{ type {ADDRESS} : verdict; }}
        map host_ports {{ type {ADDRESS_AND_PORT} : ipv4_addr . inet_service; }}
        chain {PAUSED} {{ }}
        chain unknown_sources {{ }}
        chain origins {{ }}
        chain deny {{
            ct state invalid drop
            ip saddr != @tasks ip saddr != @nodes jump unknown_sources
            meta l4proto tcp reject with tcp reset
            reject
        }}
        chain outbound {{
            meta l4proto {{ tcp, udp }} ct original ip daddr {NAME_SERVERS} ct original proto-dst 53 accept
            jump {PAUSED}
            ip saddr vmap @clients
        }}
        chain inbound {{
            jump {PAUSED}
            ip daddr vmap @servers
        }}
        chain sources {{
            type filter hook prerouting priority -150
            ct state established,related accept
            iifname != {veth} accept
            ip daddr 127.0.0.0/8 drop
            iifname != {tunnel} fib saddr . iif oif missing drop
        }}
        chain forward {{
            type filter hook forward priority -10
            {tracked}
            iifname {veth} jump outbound
            oifname != {veth} accept
            iifname {tunnel} ip saddr @probers ct mark set ct mark | {probe} accept
            iifname {tunnel} ip saddr @ingresses ct mark set ct mark | {ingress}
            iifname != {veth} ip saddr @tasks drop
            iifname != {veth} ip saddr @nodes drop
            goto inbound
        }}
        chain input {{
            type filter hook input priority -10
            iifname != {veth} accept
            {tracked}
            goto outbound
        }}
        chain output {{
            type filter hook output priority -10
            ct state untracked oifname != {veth} accept
            {tracked}
            meta mark & {probe} != 0 ct mark set ct mark | {probe} accept
            meta mark & {ingress} != 0 ct mark set ct mark | {ingress}
            ip saddr @tasks ip daddr @tasks drop
            goto inbound
        }}
        chain redirect_host_ports {{
            type nat hook prerouting priority -99
            iifname {veth} {redirect}
        }}
        chain redirect_own {{
            type nat hook output priority -99
            meta mark & {own} != 0 {redirect}
        }}
        chain identify {{
            type nat hook postrouting priority 97
            oifname {tunnel} jump origins
        }}"
    )
}
