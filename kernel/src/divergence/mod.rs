//! Detects state divergence between members. A diverged member reports the differing rows and
//! stops.
//!
//! `checkpoints.rs` hashes the state at the same log positions on every member, `compare.rs`
//! exchanges the hashes, `verdict.rs` decides which member is wrong, and `report.rs` finds the rows
//! and writes recovery instructions.

mod checkpoints;
mod compare;
mod report;
mod verdict;

#[cfg(test)]
mod tests;

pub(crate) use checkpoints::Checkpoints;
pub use compare::run_divergence_check;
pub use report::DivergenceError;
pub(crate) use report::{checkpoint_hash, checkpoint_row_hashes, ensure_not_diverged};
