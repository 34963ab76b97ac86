//! Closes the ports that tasks bind in the host's network to hosts outside the cluster.
//!
//! The table covers IPv6 too, because many programs bind `::` when they are told no address.
//!
//! A table outlives its agent, for the sake of running tasks. If the agent and the table's twin are
//! killed for good, the next filter on the host deletes it, or those ports would stay closed.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::container_table::agent_id;
use crate::error::NetworkError;
use crate::firewall;
use crate::nfnetlink::Family;
use crate::ruleset::{Integrity, Ruleset, table_names};
use crate::subnet::INTERFACE;

const BACKLOG: usize = 4 << 20;
const PREFIX: &str = "kelson_ports_";
/// How long a table must lack its twin to be an orphan. A new table precedes its twin.
const ORPHAN_AGE: Duration = Duration::from_secs(3);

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
    /// The other tables that had no twin at the start, until they are checked again.
    suspects: Option<(Instant, BTreeSet<String>)>,
}

impl PortFilter {
    /// Changes nothing yet.
    pub fn new(data_dir: &Path) -> Result<Self, NetworkError> {
        let table = table_name(data_dir);
        let rules = Ruleset::watch(&table, BACKLOG)?.in_family(Family::Inet);
        Ok(Self {
            rules: rules.persistent(data_dir),
            suspects: Some((Instant::now(), without_twin(&table))),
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
        self.delete_orphans();
        Ok(())
    }

    fn delete_orphans(&mut self) {
        let Some((_, suspects)) = self.suspects.take_if(|it| it.0.elapsed() >= ORPHAN_AGE) else {
            return;
        };
        let orphans = &suspects & &without_twin(&self.table);
        // Adding first tolerates another agent that has just deleted it.
        let delete = |it: &String| format!("add table inet {it}\ndelete table inet {it}\n");
        if !orphans.is_empty()
            && let Err(error) = firewall::apply(&String::from_iter(orphans.iter().map(delete)))
        {
            tracing::warn!(%error, "cannot delete the port filters that other agents have left");
        }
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

/// The filters of other agents that have no twin, whose name would extend theirs.
fn without_twin(own: &str) -> BTreeSet<String> {
    let mut all = table_names(Family::Inet).unwrap_or_default();
    all.retain(|it| it.starts_with(PREFIX) && it != own);
    let (mut alone, twins): (BTreeSet<_>, BTreeSet<_>) =
        all.into_iter().partition(|it| it.len() == own.len());
    alone.retain(|name| !twins.iter().any(|it| it.starts_with(name)));
    alone
}

fn table_name(data_dir: &Path) -> String {
    format!("{PREFIX}{:08x}", agent_id(data_dir))
}
