//! Lets the cluster's nodes reach the restricted host ports of a root agent.
//!
//! The agent's table drops unmarked connections to those ports. The proxy knows the nodes, and
//! marks their connections in a table of its own, so the ports are closed while that is missing.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;

use crate::error::NetworkError;
use crate::nftables::{Kind, Table, TableId, rules};

/// The table that marks connections from nodes. Its methods block, and fail if `nft` does.
#[derive(Debug)]
pub struct NodeFilter(Table);

impl NodeFilter {
    /// Changes nothing yet.
    pub fn new(data_dir: &Path) -> Result<Self, NetworkError> {
        Table::open(TableId::of(Kind::Nodes, data_dir), data_dir).map(Self)
    }

    /// Deletes the table of an agent, if it exists.
    pub fn remove(data_dir: &Path) -> Result<(), NetworkError> {
        Table::delete(TableId::of(Kind::Nodes, data_dir))
    }

    /// Returns whether [`crate::HostPorts`] may have changed since the last call.
    pub fn take_mapping_change(&mut self) -> bool {
        self.0.take_mapping_change()
    }

    /// Returns whether the table is as [`Self::apply`] left it.
    pub fn is_intact(&mut self) -> bool {
        self.0.is_synced()
    }

    /// Admits exactly these nodes.
    pub fn apply(&mut self, nodes: &BTreeSet<Ipv4Addr>) -> Result<(), NetworkError> {
        self.0.sync(rules::nodes::contents(nodes)).map(drop)
    }
}
