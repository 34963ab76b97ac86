//! Namespaces, quotas, priorities, placement constraints and rebalancing.

pub mod guarantee_check;
pub mod moves;
pub mod namespace;
pub mod placement;
pub mod priority;
