//! Reads a branch of a local repository from its object database.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use git2::{ErrorCode, ObjectType, Repository};
use kelson_model::id::Revision;
use parking_lot::Mutex;

use super::commits::{MAX_SPEC_BYTES, revision_of, tree_of, truncate_summary};
use super::entries::{CommitTree, paths_below};
use super::error::{SourceError, commit_location};
use super::large_directories::LargeDirectories;
use super::limits::Limits;
use super::listing::{Artifact, Listing, ManifestSource, TreeFile};
use super::object_id::BlobId;
use super::path::normalised;
use super::repository::{Identity, discover, identity, reopen, repository_exists};
use super::selection::DEFAULT_DIRECTORY;
use super::tree::{TreeCache, list};
use super::watch::WatchPaths;

const BRANCHES: &str = "refs/heads/";
/// A libgit2 handle caches every commit and tree that it reads, up to 256 MiB of raw objects, so
/// the shared one is replaced after this many operations.
const USES_PER_HANDLE: usize = 2000;

/// The current state of a branch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Tip {
    /// The branch is checked out and has no commit yet: wait.
    Unborn,
    /// The branch was deleted or never existed. Callers hold the source instead of treating it as
    /// empty.
    Missing,
    /// This commit.
    Commit(Revision),
}

/// Reads one branch of one local repository.
///
/// *Guarantees.* It reads only references and objects, never the working tree, except in
/// [`uncommitted`](Self::uncommitted). The branch is fixed on opening, so checking out another has
/// no effect. A deleted repository gives [`SourceError::Gone`] until one appears at the same path,
/// which is then used.
///
/// *Assumes.* Async callers use `spawn_blocking`. Calls are serialized.
pub struct GitSource {
    git_dir: PathBuf,
    common_dir: PathBuf,
    work_dir: Option<PathBuf>,
    /// The full name, with `refs/heads/`.
    reference: String,
    /// The value of `--path`.
    subpath: Option<String>,
    limits: Limits,
    state: Mutex<State>,
}

struct State {
    open: Option<(Identity, Repository)>,
    /// Operations since the handle was last replaced for its age.
    uses: usize,
    cache: TreeCache,
    /// The branch has had a commit since this source was opened.
    seen: bool,
}

impl GitSource {
    /// Opens the repository that contains `path` and tracks `branch`, or else the checked-out one,
    /// which may be unborn. `subpath` is the manifest directory, from the repository root.
    ///
    /// # Errors
    /// `NotFound`, `NotOwned`, `Unsupported`, `DetachedHead`, `BadBranch`, `BadPath`. A missing
    /// branch is not an error but [`Tip::Missing`].
    pub fn open(
        path: &Path,
        branch: Option<&str>,
        subpath: Option<&str>,
    ) -> Result<Self, SourceError> {
        Self::open_with(path, branch, subpath, Limits::default())
    }

    /// Opens a repository with other limits; see [`open`](Self::open).
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    pub fn open_with(
        path: &Path,
        branch: Option<&str>,
        subpath: Option<&str>,
        limits: Limits,
    ) -> Result<Self, SourceError> {
        let repository = discover(path)?;
        let reference = match branch {
            Some(name) => reference_of(name)?,
            None => checked_out(&repository)?,
        };
        let subpath = subpath.map(normalised).transpose()?;
        let git_dir = repository.path().to_owned();
        let open = identity(&git_dir).map(|identity| (identity, repository));
        let (common_dir, work_dir) = match &open {
            Some((_, repository)) => (
                repository.commondir().to_owned(),
                repository.workdir().map(Path::to_owned),
            ),
            None => return Err(SourceError::Gone { path: git_dir }),
        };
        let state = Mutex::new(State {
            open,
            uses: 0,
            cache: TreeCache::default(),
            seen: false,
        });
        Ok(Self {
            git_dir,
            common_dir,
            work_dir,
            reference,
            subpath,
            limits,
            state,
        })
    }

    /// Returns the branch's name, without `refs/heads/`.
    pub fn branch(&self) -> &str {
        self.reference
            .strip_prefix(BRANCHES)
            .unwrap_or(&self.reference)
    }

    /// Returns the repository's path for display: its work tree, or its git directory if it is
    /// bare.
    pub fn path(&self) -> &Path {
        self.work_dir.as_deref().unwrap_or(&self.git_dir)
    }

    /// Returns the directory that all work trees share, which identifies the repository.
    pub fn common_dir(&self) -> &Path {
        &self.common_dir
    }

    /// Returns the root of the work tree. A bare repository has none.
    pub fn work_dir(&self) -> Option<&Path> {
        self.work_dir.as_deref()
    }

    /// Returns the limits that this source was opened with.
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the normalized value of `--path`.
    pub fn subpath(&self) -> Option<&str> {
        self.subpath.as_deref()
    }

    /// Returns what a [`RefWatcher`](super::RefWatcher) of this source has to watch.
    pub fn watch_paths(&self) -> WatchPaths {
        WatchPaths {
            git_dir: self.git_dir.clone(),
            common_dir: self.common_dir.clone(),
        }
    }

    /// Returns the branch's current tip.
    ///
    /// # Errors
    /// `Gone` while the repository is missing, `Damaged` if the branch points to an unreadable
    /// object.
    pub fn tip(&self) -> Result<Tip, SourceError> {
        let mut state = self.state();
        if let Some(found) = self.with_repository(&mut state, |repository, _| {
            self.commit_of_branch(repository)
        })? {
            state.seen = true;
            return Ok(Tip::Commit(found));
        }
        // A missing branch holds the source, so check again with a fresh handle.
        state.open = None;
        let seen = state.seen;
        let (found, unborn) = self.with_repository(&mut state, |repository, _| {
            let found = self.commit_of_branch(repository)?;
            Ok((
                found,
                !seen && checked_out(repository).is_ok_and(|head| head == self.reference),
            ))
        })?;
        state.seen |= found.is_some();
        Ok(match found {
            Some(revision) => Tip::Commit(revision),
            None if unborn => Tip::Unborn,
            None => Tip::Missing,
        })
    }

    /// Lists the manifests of a commit.
    ///
    /// The cost is proportional to the changes since the previous listing.
    ///
    /// # Errors
    /// `NoManifestDirectory` if the commit lacks the `--path` directory, `NoSuchRevision`,
    /// `Damaged`, `Gone`.
    pub fn tree(&self, revision: &Revision) -> Result<Arc<Listing>, SourceError> {
        let mut state = self.state();
        self.with_repository(&mut state, |repository, cache| {
            let tree = tree_of(repository, revision)?;
            let has_default = || {
                tree.get_name(DEFAULT_DIRECTORY)
                    .is_some_and(|entry| entry.kind() == Some(ObjectType::Tree))
            };
            let directory = match &self.subpath {
                Some(path) => path.as_str(),
                None if has_default() => DEFAULT_DIRECTORY,
                None => "",
            };
            list(repository, cache, &self.limits, &tree, directory).map_err(|error| match error {
                SourceError::NoManifestDirectory { path, .. } => SourceError::NoManifestDirectory {
                    path,
                    location: commit_location(revision),
                },
                other => other,
            })
        })
    }

    /// Returns one commit as a [`ManifestSource`].
    pub fn at(self: &Arc<Self>, revision: Revision) -> CommitFiles {
        CommitFiles {
            source: Arc::clone(self),
            revision,
        }
    }

    /// Runs an operation on the shared repository handle.
    pub(super) fn read<T>(
        &self,
        operation: impl FnOnce(&Repository) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        let mut state = self.state();
        self.with_repository(&mut state, |repository, _| operation(repository))
    }

    /// Like [`Self::read`], for an operation that finds files by path.
    pub(super) fn read_paths<T>(
        &self,
        operation: impl FnOnce(&Repository, &mut LargeDirectories) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        let mut state = self.state();
        self.with_repository(&mut state, |repository, cache| {
            operation(repository, &mut cache.large)
        })
    }

    /// Runs a slow operation on a separate handle, so that it blocks no other caller.
    pub(super) fn read_unlocked<T>(
        &self,
        operation: impl FnOnce(&Repository) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        operation(&reopen(&self.git_dir)?)
    }

    /// Whether the tracked branch is checked out.
    pub(super) fn is_checked_out(&self, repository: &Repository) -> bool {
        checked_out(repository).is_ok_and(|head| head == self.reference)
    }

    /// The numbers of cached directories and blob sizes.
    #[cfg(test)]
    pub(super) fn cache_sizes(&self) -> (usize, usize) {
        self.state().cache.cache_sizes()
    }

    #[cfg(test)]
    pub(super) fn trees_read(&self) -> u64 {
        self.state().cache.trees_read
    }

    #[cfg(test)]
    pub(super) fn directories_read(&self) -> u64 {
        self.state().cache.large.read
    }

    fn state(&self) -> parking_lot::MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Runs an operation on the repository, reopening it first if it was replaced.
    fn with_repository<T>(
        &self,
        state: &mut State,
        operation: impl FnOnce(&Repository, &mut TreeCache) -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        let gone = || SourceError::Gone {
            path: self.git_dir.clone(),
        };
        let now = identity(&self.git_dir).filter(|_| repository_exists(&self.git_dir));
        let known = state.open.as_ref().map(|(identity, _)| *identity);
        match now {
            None => {
                state.open = None;
                return Err(gone());
            }
            Some(now) if known != Some(now) => {
                state.open = None;
                state.cache = TreeCache::default();
                state.open = Some((now, reopen(&self.git_dir)?));
            }
            Some(now) if state.uses >= USES_PER_HANDLE => {
                state.open = Some((now, reopen(&self.git_dir)?));
                state.uses = 0;
            }
            Some(_) => state.uses += 1,
        }
        let Some((_, repository)) = &state.open else {
            return Err(gone());
        };
        let result = operation(repository, &mut state.cache);
        if result.is_err() && !repository_exists(&self.git_dir) {
            state.open = None;
            return Err(gone());
        }
        result
    }

    fn commit_of_branch(&self, repository: &Repository) -> Result<Option<Revision>, SourceError> {
        let damaged = || SourceError::damaged(format!("the branch `{}`", self.branch()));
        match repository.find_reference(&self.reference) {
            Ok(found) => {
                let commit = found.peel(ObjectType::Commit).map_err(damaged())?;
                revision_of(commit.id()).map(Some)
            }
            Err(cause) if cause.code() == ErrorCode::NotFound => Ok(None),
            Err(cause) => Err(damaged()(cause)),
        }
    }
}

impl std::fmt::Debug for GitSource {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("GitSource")
            .field("git_dir", &self.git_dir)
            .field("reference", &self.reference)
            .finish()
    }
}

/// The files of one commit of a [`GitSource`].
#[derive(Debug, Clone)]
pub struct CommitFiles {
    source: Arc<GitSource>,
    revision: Revision,
}

impl ManifestSource for CommitFiles {
    fn revision(&self) -> Option<Revision> {
        Some(self.revision.clone())
    }

    fn files(&self) -> Result<Arc<Listing>, SourceError> {
        self.source.tree(&self.revision)
    }

    fn files_in(&self, directory: &str) -> Result<Arc<Listing>, SourceError> {
        let directory = normalised(directory)?;
        let listed = self.source.read(|repository| {
            let (tree, limits) = (tree_of(repository, &self.revision)?, &self.source.limits);
            // Use a separate cache, because the source's own is evicted according to the last
            // listing.
            list(
                repository,
                &mut TreeCache::default(),
                limits,
                &tree,
                &directory,
            )
        });
        listed.map_err(|error| match error {
            SourceError::NoManifestDirectory { path, .. } => {
                let location = commit_location(&self.revision);
                SourceError::NoManifestDirectory { path, location }
            }
            other => other,
        })
    }

    fn paths_below(
        &self,
        directory: &str,
        limit: usize,
    ) -> Result<Option<Vec<String>>, SourceError> {
        let directory = normalised(directory)?;
        self.source.read(|repository| {
            let (tree, mut budget) = (tree_of(repository, &self.revision)?, limit);
            paths_below(&CommitTree(repository, &tree), &directory, &mut budget)
        })
    }

    fn read(&self, file: &TreeFile) -> Result<Bytes, SourceError> {
        self.source.blob(file)
    }

    fn read_at(&self, path: &str) -> Result<Artifact, SourceError> {
        self.source.blob_at(&self.revision, path)
    }

    fn blob_ids(&self, paths: &[&str]) -> Result<Vec<Option<BlobId>>, SourceError> {
        self.source.blob_ids(&self.revision, paths)
    }

    fn changed_since(
        &self,
        other: &Revision,
        is_relevant: &dyn Fn(&str) -> bool,
    ) -> Option<Vec<String>> {
        let commits = (other, &self.revision);
        self.source.differences(commits, is_relevant).ok()
    }
}

/// Expands a branch name to a full reference, and validates it.
fn reference_of(name: &str) -> Result<String, SourceError> {
    let reference = format!("{BRANCHES}{}", name.strip_prefix(BRANCHES).unwrap_or(name));
    if name.len() <= MAX_SPEC_BYTES && git2::Reference::is_valid_name(&reference) {
        Ok(reference)
    } else {
        Err(SourceError::BadBranch {
            name: truncate_summary(name),
        })
    }
}

/// Returns the branch that HEAD names, whether or not it has a commit.
fn checked_out(repository: &Repository) -> Result<String, SourceError> {
    let head = repository
        .find_reference("HEAD")
        .map_err(SourceError::git("to read HEAD"))?;
    let detached = |head: String| SourceError::DetachedHead {
        path: repository
            .workdir()
            .unwrap_or_else(|| repository.path())
            .to_owned(),
        head,
    };
    match head.symbolic_target_bytes() {
        Some(target) => match std::str::from_utf8(target) {
            Ok(name) if name.starts_with(BRANCHES) => Ok(name.to_owned()),
            _ => Err(detached(truncate_summary(&String::from_utf8_lossy(target)))),
        },
        None => Err(detached(
            head.target().map(|oid| oid.to_string()).unwrap_or_default(),
        )),
    }
}
