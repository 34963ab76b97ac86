//! Which commit is checked, and which earlier ones count for it.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::shell;

fn git(root: &Path, args: &[&str]) -> Result<String> {
    let output = shell::output(root, Command::new("git").args(args))?;
    Ok(output.trim_end().to_owned())
}

/// Returns the current commit, or an error if the files differ from it.
pub(super) fn clean_head(root: &Path) -> Result<String> {
    let changes = git(root, &["status", "--porcelain", "--untracked-files=normal"])?;
    ensure!(
        changes.is_empty(),
        "results belong to a commit, so commit or remove these changes:\n{changes}"
    );
    git(root, &["rev-parse", "HEAD"])
}

/// Returns the commits from `first` to the current one, with both.
pub(super) fn since(root: &Path, first: &str) -> Result<BTreeSet<String>> {
    let revision = format!("{first}^{{commit}}");
    let commit = git(
        root,
        &["rev-parse", "--verify", "--end-of-options", &revision],
    )
    .with_context(|| format!("{first} is not a commit"))?;
    git(root, &["merge-base", "--is-ancestor", &commit, "HEAD"])
        .with_context(|| format!("{first} is not an ancestor of the current commit"))?;
    let range = format!("{commit}..HEAD");
    let later = git(root, &["rev-list", "--ancestry-path", &range])?;
    Ok(later.lines().map(str::to_owned).chain([commit]).collect())
}
