//! Scheduling on the leader: which scheduler runs when, with which offers, and why a task waits.
//!
//! Schedulers declare demand and the allocator computes offers for it, so the cost of a round grows
//! with demand and change, not with agents times frameworks. An offer lasts one turn, and offers
//! never overlap, so turns can run in parallel. The allocator decides how much capacity a scheduler
//! sees, the scheduler chooses where its tasks go, and `kelson-state` validates the result.
//!
//! Nothing here is replicated. The crate reads a state and returns turns to run and commands to
//! propose; a new leader resumes from the cursors in the state. It uses no I/O, clock or
//! randomness, so `kelson plan` and the simulator can run this same code, with the real schedulers,
//! on a copy of the state.
//!
//! # Layers
//!
//! A module imports only those listed before it. `cargo xtask layers` rejects cycles.
//!
//! | Modules | Contents |
//! |---|---|
//! | `per_agent`, `replacement`, [`view`] | the state as one scheduler sees it |
//! | `fairness`, `allocator` | weighted fair share, offers, gang scheduling |
//! | [`round`] | which seats get a turn; back-off |
//! | [`healing`], [`preemption`], [`quota`], [`rebalance`] | proposals to replace or move tasks |
//! | [`isolation`], [`probation`] | failures on one workload, and of a whole scheduler |
//! | [`autoscale`] | the counts of autoscaled workloads |
//! | [`explain`] | the answers of `kelson why` |
//! | [`preview`] | dry runs of plans, node losses, pool sizes and framework upgrades |
//!
//! Read `round.rs` first, then `allocator.rs`.

mod allocator;
pub mod autoscale;
#[cfg(test)]
mod cost_tests;
pub mod explain;
mod fairness;
pub mod framework_failure_status;
pub mod healing;
pub mod isolation;
mod per_agent;
pub mod preemption;
pub mod preview;
pub mod quota;
pub mod rebalance;
mod replacement_fit;
pub mod round;
#[cfg(test)]
mod test_objects;
pub mod view;
