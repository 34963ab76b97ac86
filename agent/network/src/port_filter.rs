//! Closes the ports that tasks bind in the host's network to hosts outside the cluster.
//!
//! The table covers IPv6 too, because many programs bind `::` when they are told no address.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::container_table::agent_id;
use crate::error::NetworkError;
use crate::nfnetlink::Family;
use crate::ruleset::{Integrity, Ruleset};
use crate::subnet::INTERFACE;

const BACKLOG: usize = 4 << 20;

/// A port in the host's network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BoundPort {
    /// UDP instead of TCP.
    pub is_udp: bool,
    /// Its number.
    pub number: u16,
}

/// The name of a set, and an element of it.
type Element = (&'static str, String);

/// The table of restricted ports. Its methods block, and fail if `nft` does.
#[derive(Debug)]
pub struct PortFilter {
    table: String,
    rules: Ruleset,
    /// `None` if the table must be rebuilt.
    applied: Option<BTreeSet<Element>>,
}

impl PortFilter {
    /// Changes nothing yet.
    pub fn new(data_dir: &Path) -> Result<Self, NetworkError> {
        let table = table_name(data_dir);
        let rules = Ruleset::watch(&table, BACKLOG)?.in_family(Family::Inet);
        Ok(Self {
            rules: rules.persistent(data_dir),
            table,
            applied: None,
        })
    }

    /// Deletes the table of an agent, if it exists.
    pub fn remove(data_dir: &Path) -> Result<(), NetworkError> {
        Ruleset::delete_in(Family::Inet, &table_name(data_dir))
    }

    /// Restricts exactly these ports to this host, the cluster's containers and these nodes. It
    /// also restores a table that another program has changed.
    pub fn apply(
        &mut self,
        ports: &[BoundPort],
        nodes: impl Iterator<Item = IpAddr>,
    ) -> Result<(), NetworkError> {
        let ports = ports.iter().map(|it| {
            let protocol = if it.is_udp { "udp" } else { "tcp" };
            ("restricted", format!("{protocol} . {}", it.number))
        });
        let nodes = nodes.map(|it| {
            (
                if it.is_ipv4() { "nodes" } else { "nodes6" },
                it.to_string(),
            )
        });
        let (wanted, table) = (BTreeSet::from_iter(ports.chain(nodes)), &self.table);
        let change = |verb: &str, all: &BTreeSet<Element>| {
            let line =
                |(set, it): &Element| format!("{verb} element inet {table} {set} {{ {it} }}\n");
            String::from_iter(all.iter().map(line))
        };
        let is_intact = self.rules.integrity() == Integrity::Intact;
        match self.applied.take().filter(|_| is_intact) {
            Some(old) => self.rules.update(
                &(change("delete", &(&old - &wanted)) + &change("add", &(&wanted - &old))),
            )?,
            None => self
                .rules
                .replace(&(define(table) + &change("add", &wanted)))?,
        }
        self.applied = Some(wanted);
        Ok(())
    }
}

/// The pattern of the interfaces covers veth pairs and tunnels.
fn define(table: &str) -> String {
    format!(
        "table inet {table} {{
            set restricted {{ type inet_proto . inet_service; }}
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
            }}
        }}\n"
    )
}

fn table_name(data_dir: &Path) -> String {
    format!("kelson_ports_{:08x}", agent_id(data_dir))
}
