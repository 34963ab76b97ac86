//! Commands that operate on running workloads and their volumes.

pub(crate) mod backup;
mod backup_accept;
mod backup_cat;
mod backup_restore;
pub(crate) mod jobs;
pub(crate) mod rebalance;
pub(crate) mod restart;
pub(crate) mod rollout;
mod rollout_status;
mod rollout_undo;
pub(crate) mod run;
pub(crate) mod set;
mod set_drift;
mod set_images;
pub(crate) mod stop;
pub(crate) mod transfers;
pub(crate) mod volumes;
