//! The certificates of tasks (`run.certificate`).
//!
//! A task's key is generated here and never leaves the node. `files.rs` stores it, `issuance.rs`
//! has the kernel sign it, and `renewal.rs` keeps the files current while the task runs.

mod files;
mod issuance;
mod renewal;

pub(crate) use files::{CertificateFiles, LINK};
pub(crate) use issuance::Certificates;
pub(crate) use renewal::run_renewal;
