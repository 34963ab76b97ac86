//! Marks the connections from nodes to containers, for the restricted ports in `containers.rs`.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::marks::NODE_MARK;
use crate::nftables::table::Contents;
use crate::subnet::INTERFACE;

pub(crate) fn contents(nodes: &BTreeSet<Ipv4Addr>) -> Contents {
    let definition = format!(
        "set nodes {{ type ipv4_addr; }}
        chain admit {{
            type filter hook forward priority -1
            ct state new oifname \"{INTERFACE}*\" ip saddr @nodes \
                ct mark set ct mark | {NODE_MARK}
        }}"
    );
    Contents {
        definition,
        elements: nodes.iter().map(|it| ("nodes", it.to_string())).collect(),
    }
}
