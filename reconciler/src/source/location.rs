//! Opens manifests in a working tree or at any commit, regardless of the tracked branch.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{GitSource, Limits, ManifestSource, SourceError, WorkTree};

/// Selects the manifests to validate or plan.
#[derive(Debug, Clone)]
pub struct ManifestLocation {
    /// The repository, or a directory in it.
    pub repo: PathBuf,
    /// A commit, branch or tag; `None` for the working tree.
    pub reference: Option<String>,
    /// The manifest directory, relative to the repository root; `None` for the default.
    pub path: Option<String>,
    /// The Overlay to apply.
    pub overlay: Option<String>,
}

impl ManifestLocation {
    /// Opens the selected manifests.
    ///
    /// # Errors
    /// The directory, repository or commit does not exist.
    pub fn open(&self) -> Result<Arc<dyn ManifestSource>, SourceError> {
        self.open_with(Limits::default())
    }

    /// Like [`open`](Self::open), with custom limits.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_with(&self, limits: Limits) -> Result<Arc<dyn ManifestSource>, SourceError> {
        let path = self.path.as_deref();
        match &self.reference {
            None => Ok(Arc::new(WorkTree::open_with(&self.repo, path, limits)?)),
            Some(reference) => {
                let source = Arc::new(open_within(&self.repo, path, limits)?);
                let revision = source.resolve(reference)?;
                Ok(Arc::new(source.at(revision)))
            }
        }
    }
}

/// Opens a repository to read any commit of it, whatever is checked out.
///
/// # Errors
/// When there is none.
pub fn open_repository(repo: &Path, path: Option<&str>) -> Result<GitSource, SourceError> {
    open_within(repo, path, Limits::default())
}

pub(crate) fn open_within(
    repo: &Path,
    path: Option<&str>,
    limits: Limits,
) -> Result<GitSource, SourceError> {
    match GitSource::open_with(repo, None, path, limits) {
        // The tracked branch is irrelevant here.
        Err(SourceError::DetachedHead { .. }) => {
            GitSource::open_with(repo, Some("main"), path, limits)
        }
        other => other,
    }
}
