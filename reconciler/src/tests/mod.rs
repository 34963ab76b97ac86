//! Tests of the sync loop against real repositories and a fake kernel.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod baseline;
mod blame;
mod blocked;
mod branches;
mod connection;
mod crashing;
mod declared;
mod drift;
mod fake_kernel;
mod frameworks;
mod grpc_client;
mod harness;
mod incremental;
mod invalid_commits;
mod invalid_hooks;
mod lagging;
mod outlook;
mod prediction;
mod promotions;
mod prune_guard;
mod releases;
mod reservations;
mod reverts;
mod sibling_sources;
mod stepped_loop;
mod sync_loop;
