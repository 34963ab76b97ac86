//! Runs the tests of a package, each on a temporary cluster that is driven through the CLI.
//!
//! The current executable must be `kelson`. This crate prints nothing: progress goes to a callback.
//! Read `runner.rs` first, then `steps.rs` and `cluster.rs`.

mod cluster;
mod runner;
mod steps;

pub use runner::TestRunner;
