//! Detects state divergence between members. A diverged member reports the differing rows and
//! stops.
//!
//! `compare.rs` exchanges the hashes of `storage/checkpoints.rs`, `verdict.rs` decides which member
//! is wrong, and `report.rs` finds the rows and writes recovery instructions.

pub(crate) mod compare;
pub(crate) mod report;
#[cfg(test)]
mod tests;
pub(crate) mod verdict;
