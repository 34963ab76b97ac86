//! Runs the tests of a package, each on a temporary cluster that is driven through the CLI.
//!
//! The current executable must be `kelson`. This crate prints nothing: progress goes to a callback.
//! Read `runner.rs` first, then `steps.rs`. An ordinary test runs on the nodes of `loopback.rs`.
//! One with a `drill/` runs on the hosts of `lab/`, which Kelson's own failure drill uses too.

mod cluster;
mod diagnosis;
mod drill;
mod lab;
mod loopback;
mod passed_tests;
mod runner;
mod software;
mod steps;

pub use drill::Writes;
pub use lab::{
    Host, HostSettings, TASK_USER, drop_packets, output, partition, pass_packets, power_off,
};
pub use passed_tests::PassedTest;
pub use runner::TestRunner;
pub use software::{CACHE_VARIABLE, cache_directory, host_path, prefetch};
