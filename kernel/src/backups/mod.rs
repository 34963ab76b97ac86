//! Backups to a BackupStore.
//!
//! `planner.rs` decides what is due, `controller.rs` is the leader's loop around it, and `jobs.rs`
//! carries a job out. Agents operate on the repositories of namespaces. The control plane's
//! repository is opened only by members, so its password never reaches an agent.
//!
//! For restore tests, `test_planner.rs` decides when, `test_placement.rs` what and where, and
//! `test_jobs.rs` carries them out.

mod arrival;
mod control_plane;
mod controller;
mod dumps;
mod jobs;
mod known;
mod planner;
mod repositories;
mod restore_selection;
mod restored;
mod test_jobs;
mod test_placement;
mod test_planner;

pub(crate) use controller::run_backups;
pub(crate) use known::{blocks_new_volume, blocks_restore};
pub use planner::{BackupJob, BackupPlanner, BackupWork};
pub(crate) use restore_selection::{Selection, origin, restored_object, select};
pub use restored::RestoredSeries;
pub use test_placement::{TestPart, TestPlan};
pub use test_planner::TestJob;
