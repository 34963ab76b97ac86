//! Gives overlays access to all files of a commit, including those outside the manifest directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kelson_reconciler_core::manifest::{
    MAX_FILE_BYTES, ManifestFile, ManifestListing, ManifestTree, UnreadableFile, is_within,
};

use super::desired::{listing_diagnostic, manifest};
use crate::source::{Listing, ManifestSource, SourceError, TreeError, TreeFile};

/// Finds and reads bases for one load.
pub(crate) struct Bases<'a> {
    source: &'a dyn ManifestSource,
    listing: &'a Listing,
    /// The manifests of directories outside the listing.
    outside: BTreeMap<Arc<str>, TreeFile>,
    /// The linked directories in the listing and in bases outside it, by path.
    pub(crate) links: BTreeMap<Arc<str>, TreeError>,
    /// The directories that were listed.
    pub(crate) directories: BTreeSet<String>,
    /// The read errors so far.
    pub(crate) errors: Vec<SourceError>,
}

impl<'a> Bases<'a> {
    pub(crate) fn new(source: &'a dyn ManifestSource, listing: &'a Listing) -> Self {
        Self {
            source,
            listing,
            outside: BTreeMap::new(),
            links: links_of(listing).collect(),
            directories: BTreeSet::from([listing.directory.to_string()]),
            errors: Vec::new(),
        }
    }

    fn record_error<T>(&mut self, outcome: Result<T, SourceError>) -> Result<T, UnreadableFile> {
        outcome.map_err(|error| {
            let message = error.to_string();
            self.errors.push(error);
            let hint = "fix the file or its permissions".to_owned();
            UnreadableFile { message, hint }
        })
    }

    fn unlisted(&mut self, path: &str) -> Result<ManifestListing, SourceError> {
        if !path.ends_with(".yaml") && !path.ends_with(".yml") {
            let listing = self.source.files_in(path)?;
            let files = listing.files.iter().cloned();
            let files = files.map(|file| (Arc::clone(&file.path), file));
            self.outside.extend(files);
            self.directories.insert(listing.directory.to_string());
            self.links.extend(links_of(&listing));
            let errors = listing.errors.iter().filter(|it| !it.is_linked_directory());
            return Ok(ManifestListing {
                files: listing.files.iter().map(manifest).collect(),
                faults: errors.map(listing_diagnostic).collect(),
            });
        }
        let blob = match self.source.blob_ids(&[path])?.pop().flatten() {
            Some(blob) => blob,
            None => self.source.read_at(path)?.blob,
        };
        let (path, blob) = (path.into(), blob.to_string().into());
        Ok(ManifestListing {
            files: vec![ManifestFile { path, blob }],
            faults: Vec::new(),
        })
    }
}

fn links_of(listing: &Listing) -> impl Iterator<Item = (Arc<str>, TreeError)> {
    let links = listing.errors.iter().filter(|it| it.is_linked_directory());
    links.map(|it| (Arc::clone(&it.path), it.clone()))
}

impl ManifestTree for Bases<'_> {
    fn is_listed(&self, path: &str) -> bool {
        // A listing with errors may be incomplete anywhere.
        let is_complete = self
            .listing
            .errors
            .iter()
            .all(TreeError::is_linked_directory);
        is_complete && is_within(path, &self.listing.directory) && self.listing.has_any_at(path)
    }

    fn find(&mut self, path: &str) -> Result<ManifestListing, UnreadableFile> {
        let found = self.unlisted(path);
        self.record_error(found)
    }

    fn read(&mut self, file: &ManifestFile) -> Result<Vec<u8>, UnreadableFile> {
        let listed = self.outside.get(&file.path);
        let read = match listed.or_else(|| self.listing.file(&file.path)) {
            Some(listed) => self.source.read(listed),
            None => self.source.read_at(&file.path).map(|it| it.bytes),
        };
        let bytes = self.record_error(read)?;
        Ok(bytes.get(..=MAX_FILE_BYTES).unwrap_or(&bytes).to_vec())
    }
}
