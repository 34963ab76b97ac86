//! Opens a source's repository: its mirror or `--repo` for reading, and its remote for writing.

use std::sync::Arc;

use kelson_model::declared::Git;
use kelson_model::quantity::Millis;
use tempfile::TempDir;

use super::port::{Blocked, WriteAccess};
use crate::config::ReconcilerConfig;
use crate::remote::{Remote, RemoteDirectories, TRACKING_BRANCH};
use crate::source::{GitSource, Limits, SourceError};

/// The repository of a source.
#[derive(Debug, Clone)]
pub struct TrackedRepository {
    /// The name of the source.
    pub source: String,
    /// The member's mirrors and credentials.
    pub home: RemoteDirectories,
    /// Where it is.
    pub kind: RepositoryKind,
}

/// Where a repository is.
#[derive(Debug, Clone)]
pub enum RepositoryKind {
    /// A Source declares it.
    Remote(Box<Git>),
    /// The member was started with it.
    Local(Box<ReconcilerConfig>),
}

/// A repository that can be pushed to.
pub(super) struct Writer {
    pub(super) remote: Remote,
    pub(super) access: WriteAccess,
    /// The mirror of a local repository.
    _scratch: Option<TempDir>,
}

impl TrackedRepository {
    fn git(&self) -> Option<&Git> {
        match &self.kind {
            RepositoryKind::Remote(git) => Some(git.as_ref()),
            RepositoryKind::Local(_) => None,
        }
    }

    pub(super) fn is_local(&self) -> bool {
        self.git().is_none()
    }

    pub(super) fn interval(&self) -> Option<Millis> {
        self.git()?.interval
    }

    pub(super) fn tracks_branch(&self) -> bool {
        self.git()
            .is_none_or(|it| it.tag.is_none() && it.commit.is_none() && it.semver.is_none())
    }

    /// Opens it for reading; `None` until its fetcher has created the mirror. Blocks.
    pub(super) fn open(&self) -> Result<Option<GitSource>, SourceError> {
        let git = match &self.kind {
            RepositoryKind::Remote(git) => git,
            RepositoryKind::Local(config) => return config.open().map(Some),
        };
        let open = |mirror: std::path::PathBuf| {
            let (branch, limits) = (Some(TRACKING_BRANCH), Limits::for_remote(git));
            GitSource::open_with(&mirror, branch, git.path.as_deref(), limits)
        };
        let mirror = Remote::existing_mirror(&self.home, &self.source, git);
        mirror.map(open).transpose()
    }

    /// Opens it for writing, without network access. `files` is the result of [`Self::open`].
    pub(super) async fn writer(
        &self,
        files: &Arc<GitSource>,
        access: WriteAccess,
    ) -> Result<Writer, Blocked> {
        let (remote, scratch) = match self.git() {
            Some(git) => (Remote::open(&self.home, &self.source, git).await?, None),
            None => {
                let scratch = tempfile::tempdir()
                    .map_err(|it| Blocked::new(it, "check the leader's temporary directory"))?;
                let home = RemoteDirectories {
                    mirrors: scratch.path().to_owned(),
                    ..self.home.clone()
                };
                let git = Git {
                    url: files.path().to_string_lossy().into_owned(),
                    branch: Some(files.branch().to_owned()),
                    ..Git::default()
                };
                let remote = Remote::open(&home, &self.source, &git).await?;
                remote.borrow_objects(files.common_dir())?;
                (remote, Some(scratch))
            }
        };
        Ok(Writer {
            remote: remote.with_identity(access.identity),
            access,
            _scratch: scratch,
        })
    }
}

/// Runs work that reads a repository.
pub(super) async fn reading<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SourceError> + Send + 'static,
) -> Result<T, Blocked> {
    let result = tokio::task::spawn_blocking(work).await;
    Ok(result.map_err(|error| Blocked::new(error, "see the leader's log"))??)
}
