//! Drives moves and restores of volumes, and decides whether a new volume waits for a restore.
//!
//! `apply` guards every step (`kelson_state::lifecycle::transfers`), so these loops keep nothing
//! that a new leader would need.

mod clusters;
mod driver;
mod fill;
mod holds;
mod load;
mod seeds;

pub(super) use clusters::ClusterCopies;
pub(super) use driver::run_transfers;
pub(super) use holds::run_holds;
