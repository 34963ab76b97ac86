//! Moving a branch, as the last act of `git commit`.

use std::path::Path;

use anyhow::{Context as _, Result};

/// Points the branch `main` of a repository at a commit that is there, as git does: a lock beside
/// it, renamed over it.
///
/// # Errors
/// When it cannot be written.
pub fn move_branch(repo: &Path, commit: &str) -> Result<()> {
    let branch = repo.join(".git/refs/heads/main");
    let lock = branch.with_extension("lock");
    std::fs::write(&lock, format!("{commit}\n"))?;
    std::fs::rename(&lock, branch).context("the branch cannot be moved")
}
