//! Host services for the kernel and its Raft log: threads, the wall clock and a watchdog.
//!
//! This crate knows nothing about a cluster. It is the seam at which tests replace the host: the
//! feature `testing`, which only dev-dependencies enable, adds fail-points ([`faults`]) and the
//! hooks of the deterministic simulation. An installed binary has neither.

pub mod blocking;
pub mod executor;
pub mod faults;
#[cfg(feature = "testing")]
pub mod simulation;
pub mod wall_clock;
pub mod watchdog;
