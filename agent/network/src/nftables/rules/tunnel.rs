//! Guards the tunnel between nodes. The rules are fixed, and nodes are elements of its sets.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::nftables::table::Contents;
use crate::subnet::INTERFACE;
use crate::tunnel::spec::{TunnelSpec, device_name};

/// On a packet: it must be encrypted, or it is VXLAN that arrived on the fallback port. On a
/// connection: it was opened to no task's host port.
pub(crate) const MARK: u32 = crate::marks::TUNNEL_MARK;
/// The source ports of VXLAN. They are privileged, so that no other user of a node can forge it.
pub(crate) const SOURCE_PORTS: Range<u16> = 512..1024;

const FROM_BLOCK: &str = "ip saddr & 255.255.255.0";
const TO_BLOCK: &str = "ip daddr & 255.255.255.0";
const OPENING: &str = "tcp flags & (syn | ack) == syn";

pub(crate) fn contents(spec: &TunnelSpec) -> Contents {
    Contents {
        definition: define(spec),
        elements: elements(spec),
    }
}

/// Defines the table with empty sets.
fn define(spec: &TunnelSpec) -> String {
    let (tunnel, ours) = (
        format!("\"{}\"", device_name(spec.id)),
        format!("\"{INTERFACE}*\""),
    );
    let (port, address) = (spec.port, spec.address);
    let snat = spec
        .source()
        .map(|it| format!("{FROM_BLOCK} != @own_blocks snat to {it}"))
        .unwrap_or_default();
    let (transport, forwarded) = match spec.encrypted {
        Some(_) => (encryption_chains(port, &tunnel, &ours), String::new()),
        None => vxlan_chains(spec, &ours),
    };
    format!(
        "set peers {{ type ipv4_addr; }}
        set encrypted {{ type ipv4_addr; }}
        set own_blocks {{ type ipv4_addr; }}
        set peer_blocks {{ type ipv4_addr; }}
        chain sources {{
            type filter hook prerouting priority -300
            iifname {tunnel} {FROM_BLOCK} @peer_blocks accept
            iifname {tunnel} ip saddr != @encrypted drop
            iifname {ours} accept
            udp dport {port} ip saddr @peers notrack accept
            iif != lo {FROM_BLOCK} @peer_blocks drop
        }}
        chain encapsulated {{
            type filter hook output priority -300
            udp dport {port} ip daddr @peers notrack
        }}
        chain transit {{
            type filter hook forward priority -2
            tcp flags & syn == 0 iifname {ours} oifname {ours} accept
            oifname {tunnel} iifname != {ours} drop
            iifname {tunnel} oifname != {ours} drop
            oifname {tunnel} tcp flags & syn == syn tcp option maxseg size set rt mtu
            {forwarded}
        }}
        chain outbound {{
            type nat hook postrouting priority 98
            oifname != {tunnel} accept
            ip daddr @encrypted snat to {address}
            {snat}
        }}
        {transport}"
    )
}

/// Masquerading would give a container's packet a node's address, so VXLAN is not forwarded, to
/// any port. Its header is at bit 64 of the UDP packet, and the network identifier at bit 96.
/// Returns the chains, and the forwarding rules.
fn vxlan_chains(spec: &TunnelSpec, ours: &str) -> (String, String) {
    let vxlan = format!("udp dport {} @th,96,24 {}", spec.port, spec.id);
    let header = format!("@th,64,64 0x08000000{:06x}00", spec.id);
    let (unprivileged, fallback) = (SOURCE_PORTS.end, fallback_chains(spec, ours, &header));
    let chains = format!(
        "chain from_nodes {{
            iifname != {ours} ip saddr @peers udp sport < {unprivileged} accept
            drop
        }}
        chain vxlan_input {{
            type filter hook input priority -2
            {vxlan} goto from_nodes
        }}
        {fallback}"
    );
    (
        chains,
        format!("{vxlan} goto from_nodes\nmeta l4proto udp {header} goto from_nodes"),
    )
}

/// Delivers a peer's VXLAN on the fallback port to the device, and pins tagged probes to a port.
///
/// The host's firewall must see the fallback port, so the port changes after its input chains. It
/// also changes between prerouting and input, where early demultiplexing would hand the packet to
/// any user's connected socket. The rules are idempotent, because the table's twin repeats them.
fn fallback_chains(spec: &TunnelSpec, ours: &str, header: &str) -> String {
    let (port, fallback, other_marks) = (spec.port, spec.fallback_port, !MARK);
    let vxlan = format!(
        "udp sport {}-{} {header}",
        SOURCE_PORTS.start,
        SOURCE_PORTS.end - 1
    );
    let inbound = format!("udp dport {fallback} {vxlan} iifname != {ours} ip saddr @peers");
    // The inner packet's protocol is at bit 312, and its ICMP message starts at bit 400.
    let [primary_probe, fallback_probe] = [TunnelSpec::PRIMARY_TAG, TunnelSpec::FALLBACK_TAG]
        .map(|it| format!("@th,312,8 1 @th,496,32 {}", u32::from_be_bytes(it)));
    format!(
        "map fallback_ports {{ type ipv4_addr : inet_service; }}
        chain pin_probes {{
            {primary_probe} udp dport set {port}
            {fallback_probe} udp dport set ip daddr map @fallback_ports
        }}
        chain vxlan_output {{
            type filter hook output priority -310
            {vxlan} ip daddr @peers notrack goto pin_probes
        }}
        chain fallback_untracked {{
            type filter hook prerouting priority -300
            {inbound} notrack
        }}
        chain fallback_before_demux {{
            type filter hook prerouting priority 10000
            {inbound} fib daddr type local meta mark set meta mark | {MARK} udp dport set {port}
        }}
        chain fallback_before_firewall {{
            type filter hook input priority -10000
            meta mark & {MARK} != 0 {vxlan} meta mark set meta mark & {other_marks} \
                udp dport set {fallback}
        }}
        chain fallback_after_firewall {{
            type filter hook input priority 10000
            {inbound} udp dport set {port}
        }}"
    )
}

/// A packet between nodes is encrypted if either of its ports is a host port. The exception is a
/// TCP connection that was seen to open to another port, such as the control plane's. ICMP errors
/// are encrypted because they quote packets.
fn encryption_chains(port: u16, tunnel: &str, ours: &str) -> String {
    format!(
        "set own_ports {{ type inet_service; flags interval; }}
        set host_ports {{ type ipv4_addr . inet_service; flags interval; }}
        chain encrypt {{
            meta mark set meta mark | {MARK}
        }}
        chain to_node {{
            ct state related meta l4proto icmp goto encrypt
            meta l4proto != {{ tcp, udp }} accept
            udp dport {port} accept
            {OPENING} ip daddr . tcp dport @host_ports goto encrypt
            {OPENING} ct mark set ct mark | {MARK}
            ct mark & {MARK} != 0 accept
            ip daddr . th dport @host_ports goto encrypt
            th sport @own_ports goto encrypt
            meta l4proto {{ tcp, udp }} ct direction reply ct original proto-dst @own_ports goto encrypt
        }}
        chain from_host {{
            type route hook output priority -80
            ip daddr @encrypted goto to_node
        }}
        chain from_containers {{
            type filter hook prerouting priority -80
            iifname {ours} ip daddr @encrypted goto to_node
        }}
        chain clear_text_in {{
            type filter hook prerouting priority -150
            iifname {tunnel} accept
            ip saddr != @encrypted accept
            udp dport {port} accept
            {OPENING} tcp dport != @own_ports ct mark set ct mark | {MARK}
            ct mark & {MARK} != 0 accept
            meta l4proto {{ tcp, udp }} th dport @own_ports fib daddr type local drop
        }}
        chain clear_text_out {{
            type filter hook postrouting priority 0
            oifname {tunnel} tcp flags & syn == syn tcp option maxseg size set rt mtu
            oifname {ours} accept
            meta mark & {MARK} != 0 ip daddr @encrypted drop
            {TO_BLOCK} @peer_blocks drop
        }}"
    )
}

fn elements(spec: &TunnelSpec) -> BTreeSet<(&'static str, String)> {
    let mut all = BTreeSet::from_iter(
        spec.blocks
            .iter()
            .map(|it| ("own_blocks", it.network().to_string())),
    );
    for (address, peer) in &spec.peers {
        all.insert(("peers", address.to_string()));
        if spec.encrypted.is_none() {
            all.insert((
                "fallback_ports",
                format!("{address} : {}", peer.fallback_port),
            ));
        }
        all.extend(
            peer.blocks
                .iter()
                .map(|it| ("peer_blocks", it.network().to_string())),
        );
    }
    if let Some(encrypted) = &spec.encrypted {
        all.extend(intervals(&encrypted.own_ports).map(|it| ("own_ports", it)));
        for (address, ports) in &encrypted.host_ports {
            all.insert(("encrypted", address.to_string()));
            all.extend(intervals(ports).map(|it| ("host_ports", format!("{address} . {it}"))));
        }
    }
    all
}

/// Merges overlapping ranges, which nftables rejects.
fn intervals(ports: &BTreeSet<(u16, u16)>) -> impl Iterator<Item = String> {
    let mut merged: Vec<(u16, u16)> = Vec::new();
    for &(first, last) in ports {
        match merged.last_mut().filter(|it| first <= it.1) {
            Some(previous) => previous.1 = previous.1.max(last),
            None => merged.push((first, last)),
        }
    }
    merged.into_iter().map(|(first, last)| {
        if first == last {
            first.to_string()
        } else {
            format!("{first}-{last}")
        }
    })
}
