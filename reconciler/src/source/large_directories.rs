//! Finds files by path, and caches the entries of large directories.
//!
//! libgit2 caches only small trees. It would inflate and parse a directory with a file per instance
//! of a fleet again for each of those files.

use std::collections::{HashMap, VecDeque};
use std::path::Path;

use git2::{ObjectType, Oid, Repository, Tree};

/// The number of entries from which a directory is cached.
const MIN_ENTRIES: usize = 64;
/// Maximum number of cached directories.
const MAX_DIRECTORIES: usize = 4;

/// The object ID and the mode of a tree entry.
type Entry = (Oid, i32);

/// The most recently read large directories, by the ID of their tree.
#[derive(Debug, Default)]
pub(super) struct LargeDirectories {
    known: VecDeque<(Oid, HashMap<String, Entry>)>,
    /// The number of directories read so far, for tests.
    pub(super) read: u64,
}

impl LargeDirectories {
    /// The entry at a normalized path below `top`.
    pub(super) fn entry(
        &mut self,
        repository: &Repository,
        top: &Tree<'_>,
        path: &str,
    ) -> Result<Entry, git2::Error> {
        if let Some(entry) = self.find(repository, top, path) {
            return Ok(entry);
        }
        // This also gives the reason why there is none.
        let entry = top.get_path(Path::new(path))?;
        Ok((entry.id(), entry.filemode()))
    }

    fn find(&mut self, repository: &Repository, top: &Tree<'_>, path: &str) -> Option<Entry> {
        let (directory, name) = path.rsplit_once('/')?;
        let parent = top.get_path(Path::new(directory)).ok()?;
        if parent.kind() != Some(ObjectType::Tree) {
            return None;
        }
        let id = parent.id();
        if let Some((_, entries)) = self.known.iter().find(|it| it.0 == id) {
            return entries.get(name).copied();
        }
        self.read += 1;
        let tree = repository.find_tree(id).ok()?;
        let named = |name: &str| tree.get_name(name).map(|it| (it.id(), it.filemode()));
        if tree.len() >= MIN_ENTRIES {
            // A lookup by name resolves a duplicate as every other reader of the commit does.
            let entries = tree.iter().filter_map(|it| {
                let name = std::str::from_utf8(it.name_bytes()).ok()?;
                Some((name.to_owned(), named(name)?))
            });
            self.known.truncate(MAX_DIRECTORIES - 1);
            self.known.push_front((id, entries.collect()));
        }
        named(name)
    }
}
