//! Upgrades of the cluster: which machine is given which program, and when.
//!
//! `record.rs` is what the state keeps of it, `target.rs` says whether what a Cluster names may be
//! run at all, `fleet.rs` what machines run and how they do, and `plan.rs` takes the next steps.

mod fleet;
mod plan;
mod record;
mod target;

pub use plan::{Outlook, plan_upgrade};
pub use record::{Open, Phase, Programs, Replacement, Said, Settled, Step, Upgrade};
