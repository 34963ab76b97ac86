//! The fixed sets, chains and rules of each table. A definition is the body of a `table` block.

pub(crate) mod containers;
pub(crate) mod nodes;
pub mod policy;
pub(crate) mod ports;
pub(crate) mod tunnel;
pub mod virtual_ips;
