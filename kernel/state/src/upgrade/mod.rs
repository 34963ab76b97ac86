//! Upgrades of the cluster: which machine is given which program, and when.
//!
//! `record/upgrade.rs` is what the state keeps of it, `target.rs` says whether what a Cluster names
//! may be run at all, `fleet.rs` what machines run and how they do, and `plan.rs` takes the next
//! steps.

mod fleet;
mod plan;
mod status;
mod target;

pub use self::plan::{AdvanceUpgrade, Outlook, plan_upgrade};
