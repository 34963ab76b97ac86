//! Decides what this cluster does about the Environments that name a cluster.
//!
//! `publish.rs` builds the report that other clusters read, and `plan.rs` derives the next steps
//! from theirs: those of an owner in `departing.rs`, and of the named cluster in `arriving.rs`.
//! `lifecycle/` checks each step again when it is applied.

mod arriving;
mod departing;
mod environment;
mod fit;
mod forwarding;
mod plan;
mod publish;

pub use self::arriving::{arriving_stores, departure_of};
pub use self::departing::{ready_revision, rerun_warning, target_of};
pub use self::environment::{Reading, Readings, misnamed};
pub use self::fit::{Fit, fit, inventory};
pub use self::plan::{next_steps, placed_environments, read_interval};
pub use self::publish::cluster_report;
