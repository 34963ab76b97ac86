//! Tests of scheduling, on an in-memory cluster.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod allocator;
mod autoscale;
mod eviction;
mod explain;
mod leader;
mod properties;
mod rounds;
#[path = "../../../state/tests/state/support/mod.rs"]
mod support;
