//! Deterministic simulation of a whole cluster on one thread and virtual time. A seed controls the
//! network, disks, faults and ordering, so any run can be replayed.
//!
//! openraft, the log files, the state machine, the leader's loops, the relay and gRPC are real. The
//! platform is simulated: threads are tasks, a connection is a pair of buffers, and an fsync takes
//! a random time. Unsynced data is lost or torn in a crash.
//!
//! Read `run.rs` first (the scenario and its invariants), then `node.rs`, `network.rs`,
//! `clients.rs`, `agents.rs` with `tasks.rs`, and `scheduler.rs`. The hooks that the kernel and its
//! log call are in `kernel/runtime`.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod agents;
mod clients;
mod network;
mod node;
mod run;
mod scheduler;
mod tasks;
mod tests;
