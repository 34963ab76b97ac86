//! Enforces network policy for the containers of this node, with one nftables table.
//!
//! *Flow*: `enforcer.rs` follows the catalog. `compiler.rs` turns its tasks and allow lists into
//! chains and set elements, and `table.rs` their changes into transactions. `flows.rs` finds the
//! open connections that a new policy forbids. `orphans.rs` keeps the records of containers that
//! the catalog has dropped. The fixed rules are in [`kelson_agent_network::nftables::rules`].
//!
//! *Guarantees*: packets are filtered after address translation, so a task address, a virtual IP
//! and a host port get one verdict. Only the first packet of a connection meets the allow lists.
//! *Assumes*: veths and the tunnel check source addresses.

mod compiler;
mod counted;
mod enforcer;
mod flows;
mod layer;
mod orphans;
mod table;
mod topology;

pub use enforcer::{Enforcer, remove_policy_table};
