//! `cargo xtask release-check`: everything that a release must pass.
//!
//! *Flow*: run each step that has not passed, and append its result and commit to a file.
//! *Guarantees*: an interruption loses only the running step. A result belongs to a commit without
//! uncommitted changes, and a missing prerequisite is a failure.

mod checkout;
mod claim;
mod command;
mod results;
mod steps;
#[cfg(test)]
mod tests;

pub(crate) use command::run;
