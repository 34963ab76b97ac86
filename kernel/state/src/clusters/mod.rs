//! Decides what this cluster does about the Environments that name a cluster.
//!
//! `publish.rs` builds the report that other clusters read, and `plan.rs` derives the next steps
//! from theirs. `lifecycle/ownership.rs` checks each step again when it is applied.

mod plan;
mod publish;

pub use self::plan::{Reading, Readings, is_urgent, next_steps, placed_environments};
pub use self::publish::cluster_report;
