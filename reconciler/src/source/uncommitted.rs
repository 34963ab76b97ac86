//! Finds manifests with uncommitted changes, which `kelson dev` reports once.

use std::path::Path;

use git2::{Status, StatusOptions};

use super::error::SourceError;
use super::git::GitSource;
use super::path::{below, directories_down_to};
use super::selection::{is_manifest_name, is_skipped_directory};
use super::work_tree::WorkTree;

/// Maximum number of paths listed.
const MAX_LISTED: usize = 1_000;

/// How a file has changed since the last commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// It is not in the commit.
    Added,
    /// It differs from the commit.
    Modified,
    /// It is in the commit only.
    Deleted,
}

/// A manifest in the working tree that differs from the checked-out commit.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Uncommitted {
    /// The path from the repository root.
    pub path: String,
    /// The type of change.
    pub change: Change,
}

impl GitSource {
    /// Lists up to 1,000 manifests with uncommitted changes in the working tree or the index,
    /// sorted by path. Empty for a bare repository, or if another branch is checked out.
    ///
    /// This is purely informational: nothing that is applied depends on the working tree.
    ///
    /// # Errors
    /// `Gone`, `Git`, and those of [`WorkTree::open`].
    pub fn uncommitted(&self) -> Result<Vec<Uncommitted>, SourceError> {
        let Some(top) = self.work_dir() else {
            return Ok(Vec::new());
        };
        let changed = self.read_unlocked(|repository| {
            if !self.is_checked_out(repository) {
                return Ok(Vec::new());
            }
            let mut options = StatusOptions::new();
            options
                .include_untracked(true)
                .recurse_untracked_dirs(true)
                .exclude_submodules(true);
            if let Some(directory) = self.subpath().filter(|directory| !directory.is_empty()) {
                options.disable_pathspec_match(true).pathspec(directory);
            }
            let statuses = repository
                .statuses(Some(&mut options))
                .map_err(SourceError::git("to compare the work tree"))?;
            let manifests = statuses.iter().filter(|entry| {
                entry
                    .path_bytes()
                    .rsplit(|byte| *byte == b'/')
                    .next()
                    .is_some_and(is_manifest_name)
            });
            let named = manifests
                .filter_map(|entry| Some((entry.path().ok()?.to_owned(), change(entry.status())?)));
            Ok(named.collect::<Vec<_>>())
        })?;
        if changed.is_empty() {
            return Ok(Vec::new());
        }
        let tree = WorkTree::open_with(top, self.subpath(), *self.limits())?;
        let mut listed: Vec<_> = changed
            .into_iter()
            .filter(|(path, _)| is_selected(&tree, path))
            .map(|(path, change)| Uncommitted { path, change })
            .collect();
        listed.sort_unstable();
        listed.truncate(MAX_LISTED);
        Ok(listed)
    }
}

fn change(status: Status) -> Option<Change> {
    if status.intersects(Status::WT_DELETED) {
        Some(Change::Deleted)
    } else if status.intersects(Status::WT_NEW | Status::INDEX_NEW) {
        Some(Change::Added)
    } else if status.intersects(Status::INDEX_DELETED) {
        Some(Change::Deleted)
    } else if status.is_empty() || status.is_ignored() {
        None
    } else {
        Some(Change::Modified)
    }
}

/// Applies the selection rules to a work tree path, which may have been deleted.
fn is_selected(tree: &WorkTree, path: &str) -> bool {
    let Some(inner) = below(path, tree.directory()) else {
        return false;
    };
    let Some((directories, _)) = inner.rsplit_once('/') else {
        return !ignored_below(tree, path);
    };
    !directories
        .split('/')
        .any(|name| is_skipped_directory(name.as_bytes()))
        && !ignored_below(tree, path)
}

fn ignored_below(tree: &WorkTree, path: &str) -> bool {
    let mut errors = Vec::new();
    let parent = Path::new(path)
        .parent()
        .and_then(Path::to_str)
        .unwrap_or_default();
    let Some(mut above) = tree.stack_down_to("", &mut errors) else {
        return true;
    };
    for directory in directories_down_to(parent).skip(1) {
        let chosen = below(directory, tree.directory()).is_none();
        if !chosen && above.ignores(directory, true) {
            return true;
        }
        match tree.stack_down_to(directory, &mut errors) {
            Some(stack) => above = stack,
            None => return true,
        }
    }
    above.ignores(path, false)
}
