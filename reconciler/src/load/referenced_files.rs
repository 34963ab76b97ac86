//! Reads the files and directories that objects refer to.

use std::collections::BTreeMap;

use kelson_model::id::Digest;
use kelson_reconciler_core::manifest::{Directory, FileReference, LoadedCommit};

use crate::source::{BlobId, ManifestSource, SourceError};

/// Maximum number of files and subdirectories listed per directory.
const MAX_ENTRIES: usize = 4000;

/// The referenced files found during one load.
#[derive(Default)]
pub(super) struct ReferenceReader {
    /// Digests by content.
    pub(super) known: BTreeMap<BlobId, Digest>,
    /// Digests by path.
    pub(super) pinned: BTreeMap<String, Digest>,
    /// Paths that exist and are not usable files.
    pub(super) unusable: BTreeMap<String, SourceError>,
    /// Whether an error may be transient.
    pub(super) has_transient_error: bool,
    directories: BTreeMap<String, Directory>,
}

impl ReferenceReader {
    /// Finds the missing digests, and reads only contents that are not `cached`.
    pub(super) fn read(
        &mut self,
        source: &dyn ManifestSource,
        loaded: &LoadedCommit,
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
                    self.has_transient_error |= error.is_transient();
                    self.unusable.insert(path.to_owned(), error);
                }
            }
        }
        Ok(())
    }

    /// The directory that a reference names, unless one of its candidate paths is a file.
    pub(super) fn directory(
        &mut self,
        source: &dyn ManifestSource,
        file_ref: &FileReference,
    ) -> Option<Directory> {
        if file_ref.paths.iter().any(|it| self.pinned.contains_key(it)) {
            return None;
        }
        let path = file_ref.paths.iter().find(|path| {
            let error = self.unusable.get(*path);
            matches!(error, Some(SourceError::NotAFile { found, .. }) if *found == "a folder")
        })?;
        let directory = self.directories.entry(path.clone()).or_insert_with(|| {
            let relative = |file: &String| Some(file.get(path.len() + 1..)?.to_owned());
            let files = match source.paths_below(path, MAX_ENTRIES) {
                Ok(Some(files)) => Ok(files.iter().filter_map(relative).collect()),
                Ok(None) => Err(format!("it has more than {MAX_ENTRIES} entries")),
                Err(error) => {
                    self.has_transient_error |= error.is_transient();
                    Err(error.to_string())
                }
            };
            let path = path.clone();
            Directory { path, files }
        });
        Some(directory.clone())
    }
}
