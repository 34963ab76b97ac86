//! The frontends and backends in the nftables table, and the transactions that change them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use kelson_agent_network::nftables::Transaction;
use kelson_agent_network::nftables::rules::virtual_ips::{
    add_balancing_chain, balancing_chain, define_autoscaled,
};

use crate::vip::frontends::{ANY_PORT, Frontend};

/// Frontends with their new backends.
pub(super) type Wanted = Vec<(Frontend, BTreeSet<SocketAddrV4>)>;
/// A protocol and a number of backends.
type Chain = (&'static str, usize);

/// What the table contains, besides its fixed part.
#[derive(Debug, Default)]
pub(super) struct Installed {
    /// In the order of their keys.
    backends: BTreeMap<Frontend, Vec<SocketAddrV4>>,
    /// With the number of frontends that use each.
    chains: BTreeMap<Chain, usize>,
    /// The elements of the set `autoscaled`, once it exists.
    autoscaled: Option<BTreeSet<Ipv4Addr>>,
    /// Whether a backend that can have UDP flows has been removed. The reader resets it.
    pub(super) strands_udp_flows: bool,
}

/// A transaction that is being built.
#[derive(Debug, Default)]
struct Batch {
    change: Transaction,
    elements: usize,
}

impl Batch {
    fn change(&mut self, map: &str, key: &str, existed: bool, value: Option<String>) {
        self.elements += 1;
        if existed {
            self.change.delete_element(map, key);
        }
        if let Some(value) = value {
            self.change.add_mapping(map, key, value);
        }
    }
}

impl Installed {
    /// Returns the transactions that add addresses to the set `autoscaled` or remove them.
    pub(super) fn set_autoscaled(
        &mut self,
        group: u16,
        addresses: impl Iterator<Item = (Ipv4Addr, bool)>,
        limit: usize,
    ) -> Vec<Transaction> {
        let definition = self.autoscaled.is_none().then(|| define_autoscaled(group));
        let mut transactions = Vec::from_iter(definition);
        let known = self.autoscaled.get_or_insert_default();
        let changed = Vec::from_iter(addresses.filter(
            |(address, is_autoscaled)| match is_autoscaled {
                true => known.insert(*address),
                false => known.remove(address),
            },
        ));
        for part in changed.chunks(limit) {
            let mut change = Transaction::default();
            for (address, is_autoscaled) in part {
                match is_autoscaled {
                    true => change.add_element("autoscaled", address),
                    false => change.delete_element("autoscaled", address),
                }
            }
            transactions.push(change);
        }
        transactions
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
    pub(super) fn advance(&mut self, mut wanted: Wanted, limit: usize) -> Vec<Transaction> {
        // A wildcard would catch the declared ports that are still missing.
        wanted.sort_by_key(|it| it.0.is_wildcard());
        let (mut transactions, mut batch) = (Vec::new(), Batch::default());
        for (frontend, backends) in wanted {
            // Removing a backend can also move another.
            while let Some(step) = self.step_towards(frontend, &backends, limit / 2) {
                self.set(frontend, step, &mut batch);
                transactions.push(self.finish(std::mem::take(&mut batch)));
            }
            self.set(frontend, backends, &mut batch);
            if batch.elements >= limit {
                transactions.push(self.finish(std::mem::take(&mut batch)));
            }
        }
        transactions.push(self.finish(batch));
        transactions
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
                *self.chains.entry((protocol, new.len())).or_insert_with(|| {
                    add_balancing_chain(&mut batch.change, protocol, new.len());
                    0
                }) += 1;
                format!("goto {}", balancing_chain(protocol, new.len()))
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

    /// Completes a batch by deleting the chains that no frontend uses any longer.
    fn finish(&mut self, Batch { mut change, .. }: Batch) -> Transaction {
        for ((protocol, count), _) in self.chains.extract_if(.., |_, users| *users == 0) {
            change.delete_chain(&balancing_chain(protocol, count));
        }
        change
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
