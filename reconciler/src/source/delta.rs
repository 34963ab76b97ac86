//! Finds the paths that differ between two commits by comparing their trees' object IDs.

use std::collections::HashMap;

use git2::{Delta, DiffOptions, ObjectType, Oid, TreeEntry};
use kelson_model::id::Revision;

use super::commits::tree_of;
use super::error::SourceError;
use super::git::GitSource;
use super::path::joined;

/// A tree entry: its object ID, type and mode.
type Entry = (Oid, Option<ObjectType>, i32);

impl GitSource {
    /// Finds the files that differ between two commits, and the directories that only one has. Only
    /// paths accepted by `is_relevant` are reported or entered.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn differences(
        &self,
        (one, other): (&Revision, &Revision),
        is_relevant: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<String>, SourceError> {
        self.read(|repository| {
            let top = |revision| tree_of(repository, revision).map(|tree| tree.id());
            let mut waiting = vec![(String::new(), top(one)?, top(other)?)];
            let mut changed = Vec::new();
            while let Some((directory, one, other)) = waiting.pop() {
                let read = |id: Oid| {
                    let tree = repository.find_tree(id);
                    tree.map_err(SourceError::damaged(format!("the folder {id}")))
                };
                let trees = [read(one)?, read(other)?];
                let lists = trees.each_ref().map(|it| Vec::from_iter(it.iter()));
                let [Some(one), Some(other)] = lists.each_ref().map(|it| by_name(it)) else {
                    changed.push(directory);
                    continue;
                };
                let edited = one.iter().filter(|it| other.get(it.0) != Some(it.1));
                let added = other.iter().filter(|it| !one.contains_key(it.0));
                let mut names = Vec::from_iter(edited.chain(added).map(|it| *it.0));
                names.sort_unstable();
                for name in names {
                    let sides = (one.get(name), other.get(name));
                    let path = joined(&directory, &String::from_utf8_lossy(name));
                    if !is_relevant(&path) {
                        continue;
                    }
                    match sides {
                        (
                            Some((one, Some(ObjectType::Tree), _)),
                            Some((other, Some(ObjectType::Tree), _)),
                        ) => waiting.push((path, *one, *other)),
                        _ => changed.push(path),
                    }
                }
            }
            Ok(changed)
        })
    }

    /// The files of `new`, or of the working tree without it, that `old` does not have.
    pub(super) fn added_since(
        &self,
        old: &Revision,
        new: Option<&Revision>,
    ) -> Result<Vec<String>, SourceError> {
        self.read_unlocked(|repository| {
            let old = tree_of(repository, old)?;
            let mut options = DiffOptions::new();
            options
                .include_untracked(true)
                .recurse_untracked_dirs(true)
                .ignore_submodules(true);
            let diff = match new {
                Some(new) => {
                    let new = tree_of(repository, new)?;
                    repository.diff_tree_to_tree(Some(&old), Some(&new), Some(&mut options))
                }
                None => repository.diff_tree_to_workdir_with_index(Some(&old), Some(&mut options)),
            };
            let diff = diff.map_err(SourceError::git("to find added files"))?;
            let added = diff
                .deltas()
                .filter(|it| matches!(it.status(), Delta::Added | Delta::Untracked));
            let paths = added.filter_map(|it| Some(it.new_file().path()?.to_str()?.to_owned()));
            Ok(paths.collect())
        })
    }
}

/// A tree's entries by name, or `None` if a name is duplicated.
fn by_name<'a>(entries: &'a [TreeEntry<'_>]) -> Option<HashMap<&'a [u8], Entry>> {
    let named = entries
        .iter()
        .map(|it| (it.name_bytes(), (it.id(), it.kind(), it.filemode())));
    Some(HashMap::from_iter(named)).filter(|it| it.len() == entries.len())
}
