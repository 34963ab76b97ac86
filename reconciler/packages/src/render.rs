//! Renders a repository before its secrets exist.

use std::sync::Arc;

use bytes::Bytes;
use kelson_model::id::Revision;
use kelson_model::secret::{SECRETS_DIRECTORY, SecretStorage};
use kelson_reconciler::source::{
    Artifact, BlobId, FileMode, Listing, ManifestSource, SourceError, TreeFile,
};
use kelson_reconciler::{LoadOptions, ManifestChecker, Mirror, PredictedSource};
use kelson_trust::on_members;

use crate::error::Error;
use crate::repository::Repository;

/// Loads the plain manifests, with a placeholder for each missing secret.
pub(crate) fn render(
    repository: &Repository,
    checker: &ManifestChecker,
) -> Result<PredictedSource, Error> {
    let files = WithSecrets(repository.files());
    Ok(checker.check(&files, &Mirror::default(), LoadOptions::default())?)
}

struct WithSecrets(Arc<dyn ManifestSource>);

impl ManifestSource for WithSecrets {
    fn revision(&self) -> Option<Revision> {
        None
    }

    fn files(&self) -> Result<Arc<Listing>, SourceError> {
        self.0.files()
    }

    fn files_in(&self, folder: &str) -> Result<Arc<Listing>, SourceError> {
        self.0.files_in(folder)
    }

    fn paths_below(&self, folder: &str, limit: usize) -> Result<Option<Vec<String>>, SourceError> {
        self.0.paths_below(folder, limit)
    }

    fn read(&self, file: &TreeFile) -> Result<Bytes, SourceError> {
        self.0.read(file)
    }

    fn read_at(&self, path: &str) -> Result<Artifact, SourceError> {
        let is_secret = path.split('/').next() == Some(SECRETS_DIRECTORY)
            && path.rsplit('.').next() == Some(SecretStorage::OnMembers.extension());
        match self.0.read_at(path) {
            Err(SourceError::NoSuchPath { .. }) if is_secret => Ok(Artifact {
                blob: BlobId::from_bytes([1; 20]),
                mode: FileMode::Plain,
                bytes: on_members("1970-01-01T00:00:00Z").into(),
            }),
            other => other,
        }
    }
}
