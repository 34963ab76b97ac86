//! Lists directories and resolves symbolic links, in the same way for commits and work trees.

use std::path::Path;

use git2::{ObjectType, Repository, Tree};

use super::error::SourceError;
use super::limits::Limits;
use super::listing::{TreeError, TreeErrorKind, display_name};
use super::path::joined;
use super::selection::is_manifest_name;

/// Maximum number of steps in resolving a link, which breaks cycles.
const MAX_STEPS: usize = 256;
/// Maximum length of a path or link target, in bytes.
const MAX_PATH: usize = 4096;

/// The type of a directory entry.
pub(super) enum Entry {
    Directory,
    File,
    /// A symbolic link and its target.
    Link(String),
}

/// A directory tree. Paths are from the repository's root, and lead through no link.
pub(super) trait Entries {
    /// `None` for what is missing, unreadable or another repository.
    fn entry(&self, path: &str) -> Option<Entry>;

    /// The paths in a directory, each with whether it is a directory.
    fn children(&self, directory: &str) -> Result<Vec<(String, bool)>, SourceError>;
}

/// The tree of a commit.
pub(super) struct CommitTree<'a>(pub(super) &'a Repository, pub(super) &'a Tree<'a>);

impl Entries for CommitTree<'_> {
    fn entry(&self, path: &str) -> Option<Entry> {
        let entry = self.1.get_path(Path::new(path)).ok()?;
        match entry.kind()? {
            ObjectType::Tree => Some(Entry::Directory),
            ObjectType::Blob if entry.filemode() == i32::from(git2::FileMode::Link) => {
                let (size, _) = self.0.odb().ok()?.read_header(entry.id()).ok()?;
                let blob = (size <= MAX_PATH)
                    .then(|| self.0.find_blob(entry.id()))?
                    .ok()?;
                Some(Entry::Link(display_name(blob.content())))
            }
            ObjectType::Blob => Some(Entry::File),
            _ => None,
        }
    }

    fn children(&self, directory: &str) -> Result<Vec<(String, bool)>, SourceError> {
        let id = match directory {
            "" => Ok(self.1.id()),
            path => self.1.get_path(Path::new(path)).map(|entry| entry.id()),
        };
        let tree = id.and_then(|id| self.0.find_tree(id));
        let tree = tree.map_err(SourceError::damaged(format!("the folder `{directory}`")))?;
        let children = tree.iter().map(|entry| {
            let path = joined(directory, &display_name(entry.name_bytes()));
            (path, entry.kind() == Some(ObjectType::Tree))
        });
        Ok(children.collect())
    }
}

/// The sorted paths of everything below a directory but directories. Each entry takes one from
/// `budget`; `None` when that is spent, or a path is too long.
pub(super) fn paths_below(
    tree: &dyn Entries,
    directory: &str,
    budget: &mut usize,
) -> Result<Option<Vec<String>>, SourceError> {
    let (mut paths, mut pending) = (Vec::new(), vec![directory.to_owned()]);
    while let Some(directory) = pending.pop() {
        for (path, is_directory) in tree.children(&directory)? {
            if *budget == 0 || path.len() > MAX_PATH {
                return Ok(None);
            }
            *budget -= 1;
            match is_directory {
                true => pending.push(path),
                false => paths.push(path),
            }
        }
    }
    paths.sort_unstable();
    Ok(Some(paths))
}

/// Drops the [`TreeErrorKind::LinkedDirectory`] of each link that hides no manifests. This follows
/// the walk, because a target can change while the cached directory of its link does not.
pub(super) fn drop_harmless_links(
    tree: &dyn Entries,
    manifest_dir: &str,
    limits: &Limits,
    faults: &mut Vec<TreeError>,
) {
    let mut budget = limits.entries;
    faults.retain_mut(|fault| {
        if !fault.is_linked_directory() || budget == 0 {
            return true;
        }
        match resolve(tree, &fault.path, &mut budget) {
            Some((_, false)) => false,
            Some((target, true)) => {
                let paths = paths_below(tree, &target, &mut budget).ok().flatten();
                fault.cause = TreeErrorKind::LinkedDirectory {
                    target: Some(target),
                };
                paths.is_none_or(|all| all.iter().any(|it| is_manifest_name(it.as_bytes())))
            }
            // The target is unknown. In a dedicated manifest directory, go by the link's name.
            None => !manifest_dir.is_empty() && Path::new(&*fault.path).extension().is_none(),
        }
    });
}

/// Resolves a path's links within the repository. Also returns whether it is a directory.
fn resolve(tree: &dyn Entries, path: &str, budget: &mut usize) -> Option<(String, bool)> {
    let mut pending: Vec<String> = path.rsplit('/').map(str::to_owned).collect();
    let mut resolved: Vec<String> = Vec::new();
    for _ in 0..MAX_STEPS {
        *budget = budget.saturating_sub(1);
        match pending.pop().as_deref() {
            None => return Some((resolved.join("/"), true)),
            Some("" | ".") => {}
            Some("..") => drop(resolved.pop()?),
            Some(name) => {
                let path = joined(&resolved.join("/"), name);
                match tree.entry(&path)? {
                    Entry::Directory => resolved.push(name.to_owned()),
                    Entry::File => return Some((path, false)),
                    Entry::Link(target) if target.starts_with('/') => return None,
                    Entry::Link(target) => pending.extend(target.rsplit('/').map(str::to_owned)),
                }
            }
        }
    }
    None
}
