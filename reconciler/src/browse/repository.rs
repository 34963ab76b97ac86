//! The repository of one source: a local one, or the leader's mirror of a remote one.

use std::collections::BTreeSet;
use std::sync::Arc;

use kelson_model::declared::{Verify, VerifyMode};
use kelson_model::id::Revision;
use kelson_model::quantity::Millis;
use kelson_model::repository::{Branch, Commit};
use kelson_model::time::WallTime;

use crate::config::ReconcilerConfig;
use crate::remote::{FetchLimits, Remote, RemoteDirectories, RemoteError, Verified};
use crate::source::{
    GitSource, Limits, ManifestLocation, ManifestSource, SourceError, open_within,
};
use crate::sync::supervisor::{self, Declarations, access_identities, inputs_of};

/// The source's own fetch waits for this one, so it is short.
const FETCH_TIMEOUT: Millis = Millis(30_000);
const HEAD: &str = "HEAD";

/// Why a repository cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BrowseError {
    /// This member has no repository for the source.
    #[error("source \"{0}\" has no repository: {1}")]
    NoRepository(String, String),
    /// The name is neither a branch nor a known commit.
    #[error("the repository has no branch or commit \"{0}\"")]
    NoSuchRevision(String),
    /// The source requires a signature that the commit lacks.
    #[error("the source requires signed commits: {0}")]
    Unverified(String),
    /// The remote repository is unavailable.
    #[error(transparent)]
    Remote(#[from] RemoteError),
    /// The commit or its manifest directory cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The member is shutting down.
    #[error("reading the repository was interrupted: {0}")]
    Interrupted(#[from] tokio::task::JoinError),
}

/// The repository of one source.
///
/// *Guarantees*: it moves no reference, so it cannot change what the source applies. A remote
/// repository is fetched with the source's credentials and restrictions.
pub struct Repository {
    pub(super) source: String,
    pub(super) git: Arc<GitSource>,
    remote: Option<(Remote, Verify)>,
    known: BTreeSet<Revision>,
    /// The reference that `HEAD` stands for.
    tracked: String,
}

impl Repository {
    /// Opens it without network access. `known` holds the revisions in the cluster's history. Only
    /// those and branch tips are fetched, because a forge also serves the commits of forks by hash.
    ///
    /// # Errors
    /// The source has no repository, or may not access it.
    pub async fn open(
        source: &str,
        declarations: &Declarations,
        home: &RemoteDirectories,
        local: Option<&ReconcilerConfig>,
        known: BTreeSet<Revision>,
    ) -> Result<Self, BrowseError> {
        let missing = |why: &str| BrowseError::NoRepository(source.to_owned(), why.to_owned());
        let (path, subpath, limits, remote) = match inputs_of(source, declarations).map(|it| it.0) {
            Some(supervisor::SourceRepository::Remote(owner, git, verify)) => {
                let reach = access_identities(declarations).remove(&owner);
                let reach = reach.ok_or_else(|| missing("its Source was removed"))??;
                let bounds = FetchLimits {
                    fetch_timeout: FETCH_TIMEOUT,
                    ..FetchLimits::default()
                };
                let remote = Remote::open_with(home, &owner, &git, bounds).await?;
                let (path, limits) = (remote.path().to_owned(), Limits::for_remote(&git));
                (
                    path,
                    git.path,
                    limits,
                    Some((remote.with_identity(reach), verify)),
                )
            }
            Some(supervisor::SourceRepository::Unknown(why)) => return Err(missing(&why)),
            None if local.is_some_and(|it| it.source != source) => {
                return Err(missing("it is not declared"));
            }
            Some(supervisor::SourceRepository::Local) | None => {
                let local = local.ok_or_else(|| missing("the leader has no --repo"))?;
                let path = local.repository.clone();
                (path, local.subpath.clone(), local.limits, None)
            }
        };
        let tracked = match &remote {
            Some(_) => Some(Remote::TRACKING_BRANCH),
            None => local.and_then(|it| it.branch.as_deref()),
        };
        let open = move || open_within(&path, subpath.as_deref(), limits);
        Ok(Self {
            source: source.to_owned(),
            git: Arc::new(tokio::task::spawn_blocking(open).await??),
            remote,
            known,
            tracked: tracked.unwrap_or(HEAD).to_owned(),
        })
    }

    /// Lists the branches by name.
    ///
    /// # Errors
    /// The repository is unavailable.
    pub async fn branches(&self) -> Result<Vec<Branch>, BrowseError> {
        let tips = match &self.remote {
            Some((remote, _)) => remote.branches().await?,
            None => self.read(GitSource::branches).await?,
        };
        let branch = |(name, revision)| Branch { name, revision };
        Ok(tips.into_iter().map(branch).collect())
    }

    /// Resolves a branch name, a hash of at least seven digits, or `HEAD` for the tracked tip, and
    /// fetches the commit if necessary. Other git syntax could reach stashes and reflogs.
    ///
    /// # Errors
    /// There is no such commit, or the repository is unavailable.
    pub async fn resolve(&self, name: &str) -> Result<Commit, BrowseError> {
        if name == HEAD {
            let tracked = self.tracked.clone();
            return self
                .read(move |git| describe(git, &git.resolve(&tracked)?))
                .await;
        }
        let mut revision = None;
        if (7..=40).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_hexdigit()) {
            let hash = name.to_owned();
            match self
                .read(move |git| describe(git, &git.resolve(&hash)?))
                .await
            {
                Err(BrowseError::Source(SourceError::NoSuchRevision { .. })) => {}
                found => return found,
            }
            let mut known = self.known.iter();
            revision = known.find(|it| it.as_str().starts_with(name)).cloned();
        }
        if revision.is_none() {
            let mut branches = self.branches().await?.into_iter();
            let branch = branches.find(|it| it.name == name || it.revision.as_str() == name);
            revision = branch.map(|it| it.revision);
        }
        let revision = revision.ok_or_else(|| BrowseError::NoSuchRevision(name.to_owned()))?;
        if let Some((remote, _)) = &self.remote {
            remote.fetch_temporarily(&revision).await?;
        }
        self.read(move |git| describe(git, &revision)).await
    }

    /// Resolves a commit whose manifests will be parsed. Like the sync loop, it rejects an unsigned
    /// commit of a source that requires signatures.
    ///
    /// # Errors
    /// `Unverified`, and those of [`resolve`](Self::resolve).
    pub async fn resolve_verified(&self, name: &str) -> Result<Commit, BrowseError> {
        let commit = self.resolve(name).await?;
        if let Some((remote, verify)) = &self.remote
            && matches!(verify.mode, VerifyMode::Head | VerifyMode::Strict)
            && let Verified::Not(why) = remote.verify(verify, &commit.revision, None).await?
        {
            return Err(BrowseError::Unverified(why));
        }
        Ok(commit)
    }

    /// Lists up to `limit` commits along first parents, newest first.
    ///
    /// # Errors
    /// Those of [`resolve`](Self::resolve).
    pub async fn log(&self, name: &str, limit: usize) -> Result<Vec<Commit>, BrowseError> {
        let mut commits = vec![self.resolve(name).await?];
        self.read(move |git| {
            while commits.len() < limit
                && let Some(parent) = commits.last().and_then(|it| it.parent.clone())
            {
                commits.push(describe(git, &parent)?);
            }
            Ok(commits)
        })
        .await
    }

    /// Selects the source's manifests at a commit, for a dry run.
    pub fn location(&self, commit: &Commit) -> ManifestLocation {
        // The planner takes the directory of a remote repository from the planned declaration.
        let path = self.git.subpath().filter(|_| self.remote.is_none());
        ManifestLocation {
            repo: self.git.path().to_owned(),
            reference: Some(commit.revision.to_string()),
            path: path.map(str::to_owned),
            overlay: None,
        }
    }

    /// The files of a commit, within the source's limits.
    pub fn files(&self, commit: &Commit) -> Arc<dyn ManifestSource> {
        Arc::new(self.git.at(commit.revision.clone()))
    }

    /// The manifest directory, if the source names one.
    pub fn directory(&self) -> Option<&str> {
        self.git.subpath()
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&GitSource) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, BrowseError> {
        let git = Arc::clone(&self.git);
        Ok(tokio::task::spawn_blocking(move || read(&git)).await??)
    }
}

fn describe(git: &GitSource, revision: &Revision) -> Result<Commit, SourceError> {
    let commit = git.commit(revision)?;
    let seconds = u64::try_from(commit.time).unwrap_or_default();
    Ok(Commit {
        revision: commit.revision,
        subject: commit.summary,
        author: commit.author,
        at: WallTime(seconds.saturating_mul(1000)).to_string(),
        parent: commit.parents.into_iter().next(),
    })
}
