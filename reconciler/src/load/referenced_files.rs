//! Reads the files and directories that objects refer to.

use std::collections::BTreeMap;

use kelson_model::id::Digest;
use kelson_reconciler_core::manifest::{BlobNeed, Directory, Loaded};

use crate::source::{BlobId, ManifestSource, SourceError};

/// Most files and subdirectories that are listed of one directory.
const MAX_ENTRIES: usize = 4000;

/// What one load has found.
#[derive(Default)]
pub(super) struct ReferencedFiles {
    /// Digests by content.
    pub(super) known: BTreeMap<BlobId, Digest>,
    /// Digests by path.
    pub(super) pinned: BTreeMap<String, Digest>,
    /// Paths that exist and are not usable files.
    pub(super) refused: BTreeMap<String, SourceError>,
    /// Whether an error may be transient.
    pub(super) is_unsure: bool,
    directories: BTreeMap<String, Directory>,
}

impl ReferencedFiles {
    /// Finds the missing digests, and reads only contents that are not `cached`.
    pub(super) fn read(
        &mut self,
        source: &dyn ManifestSource,
        loaded: &Loaded,
        cached: &BTreeMap<BlobId, Digest>,
    ) -> Result<(), SourceError> {
        let paths = loaded.needed_paths().into_iter();
        let paths: Vec<&str> = paths.filter(|it| !self.pinned.contains_key(*it)).collect();
        for (&path, id) in paths.iter().zip(source.blob_ids(&paths)?) {
            let read = || {
                source
                    .read_at(path)
                    .map(|it| (it.blob, Digest::of(&it.bytes)))
            };
            let hit = id.and_then(|id| Some((id, cached.get(&id)?.clone())));
            match hit.map_or_else(read, Ok) {
                Ok((id, digest)) => {
                    self.pinned.insert(path.to_owned(), digest.clone());
                    self.known.insert(id, digest);
                }
                Err(error @ SourceError::Gone { .. }) => return Err(error),
                Err(SourceError::NoSuchPath { .. }) => {}
                Err(error) => {
                    self.is_unsure |= error.may_pass();
                    self.refused.insert(path.to_owned(), error);
                }
            }
        }
        Ok(())
    }

    /// The directory that a reference names, unless one of its candidate paths is a file.
    pub(super) fn directory(
        &mut self,
        source: &dyn ManifestSource,
        need: &BlobNeed,
    ) -> Option<Directory> {
        if need.paths.iter().any(|it| self.pinned.contains_key(it)) {
            return None;
        }
        let path = need.paths.iter().find(|path| {
            let error = self.refused.get(*path);
            matches!(error, Some(SourceError::NotAFile { found, .. }) if *found == "a folder")
        })?;
        let directory = self.directories.entry(path.clone()).or_insert_with(|| {
            let relative = |file: &String| Some(file.get(path.len() + 1..)?.to_owned());
            let files = match source.paths_below(path, MAX_ENTRIES) {
                Ok(Some(files)) => Ok(files.iter().filter_map(relative).collect()),
                Ok(None) => Err(format!("it has more than {MAX_ENTRIES} entries")),
                Err(error) => {
                    self.is_unsure |= error.may_pass();
                    Err(error.to_string())
                }
            };
            let path = path.clone();
            Directory { path, files }
        });
        Some(directory.clone())
    }
}
