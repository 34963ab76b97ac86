//! Namespaces, quotas, priorities, placement constraints and rebalancing.

pub mod moves;
pub mod namespace;
pub mod overcommit;
pub mod placement;
pub mod priority;
