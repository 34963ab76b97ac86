//! The loops that run only on the leader: scheduling rounds, framework installation, lease expiry,
//! clock checks, evictions and upgrades. `leadership.rs` starts and stops them with each term.

mod alerts;
mod autoscaler;
mod canary;
mod clock_skew;
mod clusters;
mod evictions;
mod frameworks;
mod isolation;
mod leadership;
mod leases;
mod memory_quotas;
mod rounds;
mod self_upgrade;
mod standby;
mod transfers;
mod workload_ca;

pub use crate::handle::leader_term::{LeaderLoopResult, LeaderTerm};
pub(crate) use clock_skew::{run_clock, sync_epoch};
pub use evictions::run_evictions;
pub use frameworks::run_frameworks;
pub(crate) use leadership::track_leadership;
pub use leadership::{LeaderLoop, run_leader};
pub use leases::run_leases;
pub use rounds::run_rounds;
pub(crate) use self_upgrade::{TransferAttempts, run_upgrade};
