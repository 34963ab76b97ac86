//! Plans cluster upgrades: which node gets which binary, and when.
//!
//! `record/upgrade.rs` has the stored state, `target.rs` validates the binaries that a Cluster
//! specifies, `inventory.rs` surveys the nodes, and `plan.rs` computes the next steps.

mod inventory;
mod plan;
mod status;
mod target;

pub use self::plan::{AdvanceUpgrade, UpgradePlan, plan_upgrade};
