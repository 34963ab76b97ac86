//! The fixed part of the table, and the scripts that change the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use kelson_agent_network::{Origin, TrackedFlow};
use kelson_model::id::Digest;
use kelson_model::task_network::TUNNEL_PREFIX;

use super::counted::Counted;

/// The range from which agents pick the address of their name server.
pub(super) const NAME_SERVERS: Ipv4Net = Ipv4Net::new_assert(Ipv4Addr::new(169, 254, 64, 0), 18);
pub(super) const ADDRESS: &str = "ipv4_addr";
pub(super) const ADDRESS_AND_PORT: &str = "ipv4_addr . inet_proto . inet_service";
const ELEMENTS_PER_LINE: usize = 100;
/// A script of this size stays within the netlink buffer of an unprivileged user.
const ROOTLESS_SCRIPT_BYTES: usize = 24_000;

/// A part of the table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Slot {
    Set(String),
    Chain(String),
    /// A set or a map, and a key.
    Element(String, String),
}

/// With the type of a set, the rules of a chain, or the value of a map's element.
pub(super) type Item = (Slot, String);

/// Names a set or a chain after what it stands for. No text of a manifest reaches a script.
pub(super) fn name_for(prefix: &str, meaning: &impl Debug) -> String {
    let digest = Digest::of(format!("{meaning:?}").as_bytes()).to_string();
    format!(
        "{prefix}_{}",
        String::from_iter(digest.chars().rev().take(20))
    )
}

/// Defines the table without tasks.
///
/// Source translation precedes that of the tunnel, and destination translation follows that of
/// virtual IPs. Identities rest on source addresses, so `sources` repeats the checks of the agent's
/// table, which a firewall reload deletes while the agent is down.
pub(super) fn define(table: &str) -> String {
    let (ingress, probe, cut) = (Origin::Ingress.bit(), Origin::Probe.bit(), TrackedFlow::CUT);
    // The first pattern includes the second.
    let (veth, tunnel) = ("\"kelson*\"", format!("\"{TUNNEL_PREFIX}*\""));
    let redirect = "dnat ip addr . port to ip daddr . meta l4proto . th dport map @host_ports";
    let own = ingress | probe;
    let tracked = format!(
        "ct mark & {cut} != 0 tcp flags & rst == 0 reject with tcp reset
         ct state established,related accept"
    );
    format!(
        "table ip {table} {{
            set tasks {{ type {ADDRESS}; }}
            set hosts {{ type {ADDRESS}; }}
            set nodes {{ type {ADDRESS}; }}
            set ingresses {{ type {ADDRESS}; }}
            set probers {{ type {ADDRESS}; }}
            set declared {{ type {ADDRESS_AND_PORT}; }}
            map clients {{ type {ADDRESS} : verdict; }}
            map servers {{ type {ADDRESS} : verdict; }}
            map host_ports {{ type {ADDRESS_AND_PORT} : ipv4_addr . inet_service; }}
            chain paused {{ }}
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
                jump paused
                ip saddr vmap @clients
            }}
            chain inbound {{
                jump paused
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
            }}
        }}\n"
    )
}

/// What the table contains, besides its fixed part.
#[derive(Debug, Default)]
pub(super) struct Installed(BTreeMap<Slot, String>);

impl Installed {
    /// Returns the script that installs the changes of `wanted`, with one command per line.
    pub(super) fn advance<H: Ord>(&mut self, table: &str, wanted: &mut Counted<H, Item>) -> String {
        let slots: BTreeSet<Slot> = wanted.take_changed().into_iter().map(|it| it.0).collect();
        let [mut script, mut rules, mut unused]: [String; 3] = Default::default();
        let [mut deleted, mut added]: [BTreeMap<&str, Vec<String>>; 2] = Default::default();
        for slot in &slots {
            // Of two values for one key, such as a host port that two agents claim, one wins.
            let first = wanted.items().range((slot.clone(), String::new())..).next();
            let new = first.filter(|(it, _)| it.0 == *slot).map(|(it, _)| &it.1);
            let old = match new {
                Some(value) => self.0.insert(slot.clone(), value.clone()),
                None => self.0.remove(slot),
            };
            match (slot, new) {
                _ if old.as_ref() == new => {}
                (Slot::Set(name), Some(kind)) => {
                    script += &format!("add set ip {table} {name} {{ type {kind}; }}\n");
                }
                (Slot::Set(name), None) => unused += &format!("delete set ip {table} {name}\n"),
                (Slot::Chain(name), _) => {
                    let command = if old.is_some() { "flush" } else { "add" };
                    script += &format!("{command} chain ip {table} {name}\n");
                    for rule in new.iter().flat_map(|it| it.lines()) {
                        rules += &format!("add rule ip {table} {name} {rule}\n");
                    }
                    if new.is_none() {
                        unused += &format!("delete chain ip {table} {name}\n");
                    }
                }
                (Slot::Element(set, key), _) => {
                    deleted
                        .entry(set)
                        .or_default()
                        .extend(old.map(|_| key.clone()));
                    added
                        .entry(set)
                        .or_default()
                        .extend(new.map(|it| match it.is_empty() {
                            true => key.clone(),
                            false => format!("{key} : {it}"),
                        }));
                }
            }
        }
        script += &rules;
        for (command, sets) in [("delete", deleted), ("add", added)] {
            for (set, elements) in sets {
                for line in elements.chunks(ELEMENTS_PER_LINE).map(|it| it.join(", ")) {
                    script += &format!("{command} element ip {table} {set} {{ {line} }}\n");
                }
            }
        }
        script + &unused
    }
}

/// Splits a script into transactions that need no privilege on the host. New connections wait
/// between the first and the last, so that none meets half of a policy.
pub(super) fn split(table: &str, script: String) -> Vec<String> {
    if script.len() <= ROOTLESS_SCRIPT_BYTES {
        return vec![script];
    }
    let (mut parts, mut part) = (Vec::new(), format!("add rule ip {table} paused drop\n"));
    for line in script.split_inclusive('\n') {
        if part.len() + line.len() > ROOTLESS_SCRIPT_BYTES {
            parts.push(std::mem::take(&mut part));
        }
        part += line;
    }
    parts.push(part + &format!("flush chain ip {table} paused\n"));
    parts
}
