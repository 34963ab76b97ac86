//! Backups to a BackupStore.
//!
//! `planner.rs` decides what is due, `controller.rs` is the leader's loop around it, and `jobs.rs`
//! carries a job out. Agents operate on the repositories of namespaces. The control plane's
//! repository is opened only by members, so its password never reaches an agent.

mod control_plane;
mod controller;
mod dumps;
mod jobs;
mod known;
mod planner;
mod repositories;
mod restored;

pub(crate) use controller::run_backups;
pub(crate) use known::{blocks_new_volume, blocks_restore};
pub use planner::{BackupJob, BackupPlanner, BackupWork};
pub use restored::RestoredSeries;
