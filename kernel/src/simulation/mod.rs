//! A cluster of whole kernels in one thread, on virtual time: network, disks, faults and the order
//! in which things happen all come from a seed, so a run can be repeated step by step.
//!
//! Everything is the real thing (openraft, the log and its files, the machine, the leader's duties,
//! the relay, gRPC) but for what a machine gives: threads are tasks here, a connection is a pair of
//! buffers with a wire between, and a sync takes as long as the dice say; what is not synced when a
//! process dies is lost, or torn.
//!
//! Read `run.rs` first (what happens and must hold), then `machine.rs` (a process that can die),
//! `wires.rs`, `clients.rs`, `agents.rs` with `tasks.rs`, and `keeper.rs` (a scheduler). The hooks
//! that the kernel and its log call are in `kernel/runtime`.rs`, `keeper.rs` (a scheduler), and
//! `here.rs`, which is what the rest of this crate asks.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod agents;
mod clients;
mod keeper;
mod machine;
mod run;
mod tasks;
mod tests;
mod wires;
