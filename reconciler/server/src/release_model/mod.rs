//! A seeded model test of releases, rollbacks, holds and promotion.
//!
//! Random sequences of commits and commands run against a staging and a production Environment, on
//! virtual time. The repository, the sync loops and their supervisor, the kernel's watch, `apply`
//! and the Service scheduler are real. Agents are simulated, and there is no log.
//!
//! The model knows a release only by the command that the test wrote into a manifest. It asserts
//! the four properties in `model.rs`. Read `steps.rs` for what a sequence can do, and `world.rs`
//! for the cluster.
//!
//! `KELSON_SEEDS=1-1000` runs other seeds. A failure prints its seed and steps, and a single seed,
//! as in `KELSON_SEEDS=7`, also reduces them to those that it needs. A seed fixes the steps but not
//! how the loops interleave, so a race may need several runs.

#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests"
)]

mod blame;
mod model;
mod progress;
mod repository;
mod steps;
mod tests;
mod view;
mod world;
