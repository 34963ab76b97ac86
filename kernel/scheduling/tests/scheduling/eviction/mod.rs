//! Preemption, quota enforcement and rebalancing.

mod preemption;
mod preemption_placement;
pub(crate) mod quotas;
mod rebalance;
