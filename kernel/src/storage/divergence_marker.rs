//! The file that keeps a member from starting after its state has diverged.

use std::path::{Path, PathBuf};

/// The report's name in the data directory. The member does not start while it exists.
pub(crate) const FILE: &str = "difference.txt";

/// This member's state has diverged from the cluster's.
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "this member's state has diverged from the cluster's; see {} for the differences and recovery \
     steps",
    report.display()
)]
pub struct DivergenceError {
    /// The path of the report.
    pub report: PathBuf,
}

/// Prevents a diverged member from starting.
///
/// # Errors
/// A divergence report exists.
pub(crate) fn ensure_not_diverged(data_dir: &Path) -> Result<(), DivergenceError> {
    let report = data_dir.join(FILE);
    match report.exists() {
        true => Err(DivergenceError { report }),
        false => Ok(()),
    }
}
