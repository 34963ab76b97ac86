//! The content of the nftables table, and the scripts that change it.
//!
//! The map `services` leads a frontend with N backends to the chain `tcp_N` or `udp_N`, which looks
//! up the frontend and a random number below N in a map of all backends. Services are thus only
//! map elements. With a chain for each, every run of `nft` would first list all of them.
//! Any other port goes the same way through `workloads` and `any_N`, and keeps its number.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;

use crate::frontends::{ANY_PORT, Frontend};

/// The log prefix of a SYN that is dropped because it has no backend.
pub(super) const HELD: &str = "held";

/// Frontends with their new backends.
pub(super) type Wanted = Vec<(Frontend, BTreeSet<SocketAddrV4>)>;
/// A protocol and a number of backends.
type Chain = (&'static str, usize);

#[derive(Debug)]
pub(super) struct Table {
    name: String,
    /// In the order of their keys.
    backends: BTreeMap<Frontend, Vec<SocketAddrV4>>,
    /// With the number of frontends that use each.
    chains: BTreeMap<Chain, usize>,
    /// The elements of the set `autoscaled`, once it exists.
    autoscaled: Option<BTreeSet<Ipv4Addr>>,
    /// Whether a backend that can have UDP flows has been removed. The reader resets it.
    pub(super) strands_udp_flows: bool,
}

/// Changes for one transaction. Elements are listed by the name of their map.
#[derive(Debug, Default)]
struct Batch {
    chains: Vec<Chain>,
    deleted: BTreeMap<&'static str, String>,
    added: BTreeMap<&'static str, String>,
    elements: usize,
}

impl Batch {
    fn change(&mut self, map: &'static str, key: &str, existed: bool, value: Option<String>) {
        self.elements += 1;
        if existed {
            self.deleted.entry(map).or_default().extend([key, ",\n"]);
        }
        if let Some(value) = value {
            self.added
                .entry(map)
                .or_default()
                .extend([key, " : ", &value, ",\n"]);
        }
    }
}

impl Table {
    pub(super) fn new(name: String) -> Self {
        Self {
            name,
            backends: BTreeMap::new(),
            chains: BTreeMap::new(),
            autoscaled: None,
            strands_udp_flows: false,
        }
    }

    /// Defines the table without frontends.
    ///
    /// Packets are rejected only after all NAT chains, since another agent of this host may know
    /// the address. Those that leave the node are masqueraded, because the source of the host's own
    /// was chosen for the route to `lo`. The tunnel and the agent translate only what they must.
    pub(super) fn define(&self, range: Option<Ipv4Net>, name_server: Ipv4Addr) -> String {
        let (name, range) = (&self.name, range.unwrap_or(name_server.into()));
        let lookup = "ip daddr . meta l4proto . th dport vmap @services";
        let backends = |protocol| {
            let address = format!("ip daddr . {protocol} dport");
            format!("typeof {address} . numgen random mod 2 : {address};")
        };
        let (tcp, udp) = (backends("tcp"), backends("udp"));
        format!(
            "table ip {name} {{
                map services {{ type ipv4_addr . inet_proto . inet_service : verdict; }}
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
                    iifname \"kelson*\" {lookup}
                    iifname \"kelson*\" ip daddr vmap @workloads
                }}
                chain outbound {{
                    type nat hook postrouting priority 99
                    oifname \"kelson*\" accept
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
                }}
            }}\n"
        )
    }

    /// Returns the transactions that add addresses to the set `autoscaled` or remove them.
    pub(super) fn set_autoscaled(
        &mut self,
        group: u16,
        addresses: impl Iterator<Item = (Ipv4Addr, bool)>,
        limit: usize,
    ) -> Vec<String> {
        let mut scripts = Vec::from_iter(
            self.autoscaled
                .is_none()
                .then(|| self.define_autoscaled(group)),
        );
        let (known, mut added, mut deleted) = (
            self.autoscaled.get_or_insert_default(),
            Vec::new(),
            Vec::new(),
        );
        for (address, is_autoscaled) in addresses {
            match is_autoscaled {
                true => added.extend(known.insert(address).then(|| address.to_string())),
                false => deleted.extend(known.remove(&address).then(|| address.to_string())),
            }
        }
        for (command, elements) in [("add", added), ("delete", deleted)] {
            for part in elements.chunks(limit).map(|it| it.join(",\n")) {
                scripts.push(format!(
                    "{command} element ip {} autoscaled {{ {part} }}\n",
                    self.name
                ));
            }
        }
        scripts
    }

    /// Logs each new connection to an autoscaled service. NAT chains end at the first translation,
    /// so of all tables of a host, only the one that translates it does.
    ///
    /// A SYN that none has translated is logged by all, and then dropped. That precedes network
    /// policy, which cannot judge a virtual IP.
    fn define_autoscaled(&self, group: u16) -> String {
        let (name, syn) = (
            &self.name,
            "tcp flags & (syn | ack) == syn ip daddr @autoscaled",
        );
        let mut script = format!("add set ip {name} autoscaled {{ type ipv4_addr; }}\n");
        for (nat, hook, source) in [
            ("from_host", "output", ""),
            ("from_containers", "prerouting", "iifname \"kelson*\""),
        ] {
            script += &format!(
                "insert rule ip {name} {nat} {source} ip daddr @autoscaled meta l4proto tcp log group {group}
                 add chain ip {name} wake_{nat} {{ type filter hook {hook} priority -96; }}
                 add rule ip {name} wake_{nat} {source} {syn} log prefix \"{HELD}\" group {group}
                 add chain ip {name} hold_{nat} {{ type filter hook {hook} priority -95; }}
                 add rule ip {name} hold_{nat} {source} {syn} drop\n"
            );
        }
        script
    }

    pub(super) fn leads_to(&self, frontend: Frontend, backend: SocketAddrV4) -> bool {
        match self.backends.get(&frontend) {
            Some(backends) => backends.contains(&backend),
            None => {
                backend.port() == frontend.address.port()
                    && self
                        .backends
                        .get(&Frontend::wildcard(*frontend.address.ip()))
                        .is_some_and(|it| it.contains(&SocketAddrV4::new(*backend.ip(), ANY_PORT)))
            }
        }
    }

    /// Returns at least one transaction. Each changes fewer than about twice `limit` elements, and
    /// leaves every frontend with some of its old or new backends.
    pub(super) fn advance(&mut self, mut wanted: Wanted, limit: usize) -> Vec<String> {
        // A wildcard would catch the declared ports that are still missing.
        wanted.sort_by_key(|it| it.0.is_wildcard());
        let (mut scripts, mut batch) = (Vec::new(), Batch::default());
        for (frontend, backends) in wanted {
            // Removing a backend can also move another.
            while let Some(step) = self.step_towards(frontend, &backends, limit / 2) {
                self.set(frontend, step, &mut batch);
                scripts.push(self.script(std::mem::take(&mut batch)));
            }
            self.set(frontend, backends, &mut batch);
            if batch.elements >= limit {
                scripts.push(self.script(std::mem::take(&mut batch)));
            }
        }
        scripts.push(self.script(batch));
        scripts
    }

    /// Returns the backends after `limit` removals and additions, unless those complete the change.
    fn step_towards(
        &self,
        frontend: Frontend,
        wanted: &BTreeSet<SocketAddrV4>,
        limit: usize,
    ) -> Option<BTreeSet<SocketAddrV4>> {
        let old = self.backends.get(&frontend).map_or(&[][..], Vec::as_slice);
        if old.len().max(wanted.len()) <= limit {
            return None;
        }
        let old = BTreeSet::from_iter(old.iter().copied());
        let mut step = &old & wanted;
        step.extend(old.difference(wanted).skip(limit));
        step.extend(wanted.difference(&old).take(limit));
        (step != *wanted).then_some(step)
    }

    /// Sets the backends of a frontend, at most once in a batch.
    fn set(&mut self, frontend: Frontend, wanted: BTreeSet<SocketAddrV4>, batch: &mut Batch) {
        let old = self.backends.remove(&frontend).unwrap_or_default();
        self.strands_udp_flows |= (frontend.is_udp || frontend.is_wildcard())
            && old.iter().any(|it| !wanted.contains(it));
        let new = arrange(&old, wanted);
        let (address, port) = (frontend.address.ip(), frontend.address.port());
        let (protocol, map) = match frontend.is_udp {
            _ if frontend.is_wildcard() => ("any", "any_backends"),
            true => ("udp", "udp_backends"),
            false => ("tcp", "tcp_backends"),
        };
        let element = |it: &SocketAddrV4| match it.port() {
            ANY_PORT => it.ip().to_string(),
            port => format!("{} . {port}", it.ip()),
        };
        for index in (0..old.len().max(new.len())).filter(|it| old.get(*it) != new.get(*it)) {
            let value = new.get(index).map(element);
            batch.change(
                map,
                &format!("{} . {index}", element(&frontend.address)),
                index < old.len(),
                value,
            );
        }
        if old.len() != new.len() {
            self.chains
                .entry((protocol, old.len()))
                .and_modify(|it| *it -= 1);
            let verdict = (!new.is_empty()).then(|| {
                *self
                    .chains
                    .entry((protocol, new.len()))
                    .or_insert_with_key(|chain| {
                        batch.chains.push(*chain);
                        0
                    }) += 1;
                format!("goto {protocol}_{}", new.len())
            });
            let (map, key) = match port {
                ANY_PORT => ("workloads", address.to_string()),
                _ => ("services", format!("{address} . {protocol} . {port}")),
            };
            batch.change(map, &key, !old.is_empty(), verdict);
        }
        if !new.is_empty() {
            self.backends.insert(frontend, new);
        }
    }

    /// Returns the script of a batch, which is empty if nothing changed.
    fn script(&mut self, batch: Batch) -> String {
        let (name, mut script) = (&self.name, String::new());
        for (protocol, count) in batch.chains {
            let target = match protocol {
                "any" => "to ip daddr".to_owned(),
                _ => format!("ip addr . port to ip daddr . {protocol} dport"),
            };
            script += &format!(
                "add chain ip {name} {protocol}_{count}\n\
                 add rule ip {name} {protocol}_{count} \
                 dnat {target} . numgen random mod {count} map @{protocol}_backends\n"
            );
        }
        for (command, maps) in [("delete", batch.deleted), ("add", batch.added)] {
            for (map, elements) in maps {
                script.extend([
                    command,
                    " element ip ",
                    name,
                    " ",
                    map,
                    " {\n",
                    &elements,
                    "}\n",
                ]);
            }
        }
        for ((protocol, count), _) in self.chains.extract_if(.., |_, users| *users == 0) {
            script += &format!("delete chain ip {name} {protocol}_{count}\n");
        }
        script
    }
}

/// Orders backends so that as many as possible keep their index.
fn arrange(old: &[SocketAddrV4], mut wanted: BTreeSet<SocketAddrV4>) -> Vec<SocketAddrV4> {
    let kept: Vec<_> = (0..wanted.len())
        .map(|index| wanted.take(old.get(index)?))
        .collect();
    kept.into_iter()
        .filter_map(|it| it.or_else(|| wanted.pop_first()))
        .collect()
}
