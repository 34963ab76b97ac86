//! A source as it would be after some files were written or deleted, without writing them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kelson_model::id::Revision;

use super::error::SourceError;
use super::ignore::{FILE_NAME, IgnoreFile, IgnoreStack};
use super::listing::{Artifact, FileMode, Listing, ManifestSource, TreeFile};
use super::object_id::BlobId;
use super::path::{below, directories_down_to, joined, normalised};
use super::selection::{is_manifest_name, is_skipped_directory};
use super::work_tree::blob_id;

const PLACE: &str = "the repository";
const FOLDER: &str = "a folder";

/// New contents by path from the repository root; `None` deletes a file.
pub type Edits = BTreeMap<String, Option<Bytes>>;

/// Applies [`Edits`] to another source, or to an empty repository.
///
/// *Caveats.* An edited `.kelsonignore` applies only to edited files.
pub struct EditedSource {
    original: Option<Arc<dyn ManifestSource>>,
    dir: String,
    edits: Edits,
}

impl EditedSource {
    /// `dir` is the manifest directory, which need not exist in `original`.
    pub fn new(original: Option<Arc<dyn ManifestSource>>, dir: &str, edits: Edits) -> Self {
        Self {
            original,
            dir: dir.to_owned(),
            edits,
        }
    }

    fn written_below<'a>(&'a self, dir: &'a str) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        let edits = self.edits.iter();
        let edits = edits.filter(move |(path, _)| below(path, dir).is_some());
        edits.filter_map(|(path, bytes)| Some((path.as_str(), bytes.as_ref()?)))
    }

    /// Whether the selection rules include this file below `dir`.
    fn is_selected(&self, path: &str, dir: &str) -> bool {
        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        if !is_manifest_name(name.as_bytes()) {
            return false;
        }
        let mut stack = IgnoreStack::default();
        for directory in directories_down_to(parent) {
            let last = directory.rsplit('/').next().unwrap_or_default();
            let is_skipped =
                is_skipped_directory(last.as_bytes()) || stack.ignores(directory, true);
            if is_skipped && directory.len() > dir.len() {
                return false;
            }
            if let Ok(file) = self.read_at(&joined(directory, FILE_NAME))
                && let Ok(patterns) = IgnoreFile::parse(&file.bytes)
            {
                stack = stack.with(directory, file.blob, Arc::new(patterns));
            }
        }
        !stack.ignores(path, false)
    }

    fn original_with_directory(&self, dir: &str) -> Option<&dyn ManifestSource> {
        let original = self.original.as_deref()?;
        let is_directory = dir.is_empty()
            || matches!(
                original.read_at(dir),
                Err(SourceError::NotAFile { found: FOLDER, .. })
            );
        is_directory.then_some(original)
    }
}

fn artifact(bytes: &Bytes) -> Artifact {
    Artifact {
        blob: blob_id(bytes).unwrap_or(BlobId::from_bytes([0; 20])),
        mode: FileMode::Plain,
        bytes: bytes.clone(),
    }
}

impl ManifestSource for EditedSource {
    fn revision(&self) -> Option<Revision> {
        None
    }

    fn files(&self) -> Result<Arc<Listing>, SourceError> {
        self.files_in(&self.dir)
    }

    fn files_in(&self, dir: &str) -> Result<Arc<Listing>, SourceError> {
        let dir = normalised(dir)?;
        let is_new = dir == self.dir || self.written_below(&dir).next().is_some();
        let mut listing = match self.original_with_directory(&dir) {
            Some(original) => Listing::clone(&*original.files_in(&dir)?),
            None if is_new => Listing {
                directory: dir.as_str().into(),
                ..Listing::default()
            },
            None => {
                let (path, place) = (dir, PLACE.to_owned());
                return Err(SourceError::NoManifestDirectory {
                    path,
                    location: place,
                });
            }
        };
        for path in self.edits.keys() {
            if let Some(file) = listing.file(path).cloned() {
                listing.files.remove(&file);
            }
        }
        for (path, bytes) in self.written_below(&dir) {
            if self.is_selected(path, &dir) {
                listing.files.insert(TreeFile {
                    path: path.into(),
                    blob: artifact(bytes).blob,
                    size: bytes.len() as u64,
                    mode: FileMode::Plain,
                });
            }
        }
        Ok(Arc::new(listing))
    }

    fn paths_below(&self, dir: &str, limit: usize) -> Result<Option<Vec<String>>, SourceError> {
        let dir = normalised(dir)?;
        let mut paths = BTreeSet::new();
        if let Some(original) = self.original_with_directory(&dir) {
            let Some(listed) = original.paths_below(&dir, limit)? else {
                return Ok(None);
            };
            paths.extend(listed.into_iter().filter(|it| !self.edits.contains_key(it)));
        }
        paths.extend(self.written_below(&dir).map(|(path, _)| path.to_owned()));
        Ok((paths.len() <= limit).then(|| paths.into_iter().collect()))
    }

    fn read(&self, file: &TreeFile) -> Result<Bytes, SourceError> {
        match (self.edits.get(&*file.path), &self.original) {
            (Some(Some(bytes)), _) => Ok(bytes.clone()),
            (None, Some(original)) => original.read(file),
            (Some(None), _) | (None, None) => Err(SourceError::NoSuchBlob { id: file.blob }),
        }
    }

    fn read_at(&self, path: &str) -> Result<Artifact, SourceError> {
        let path = normalised(path)?;
        if self.written_below(&path).next().is_some() {
            let found = FOLDER;
            return Err(SourceError::NotAFile { path, found });
        }
        match (self.edits.get(&path), &self.original) {
            (Some(Some(bytes)), _) => Ok(artifact(bytes)),
            (None, Some(original)) => original.read_at(&path),
            (Some(None), _) | (None, None) => {
                let place = PLACE.to_owned();
                Err(SourceError::NoSuchPath {
                    path,
                    location: place,
                })
            }
        }
    }
}

impl std::fmt::Debug for EditedSource {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("EditedSource")
            .field("folder", &self.dir)
            .field("edits", &self.edits.keys())
            .finish()
    }
}
