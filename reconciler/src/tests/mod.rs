//! The loop against real repositories and a kernel of the tests' own.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod bad_commits;
mod blocked;
mod branches;
mod clocked;
mod connection;
mod crashing;
mod declared;
mod drifting;
mod foretold;
mod frameworks;
mod guarding;
mod incremental;
mod invalid_hooks;
mod kernel;
mod lagging;
mod loops;
mod others;
mod promotions;
mod releases;
mod reservations;
mod reverts;
mod stand;
mod wire;
