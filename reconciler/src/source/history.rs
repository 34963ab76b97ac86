//! Queries commit history: ancestry, metadata and revision specifiers.

use std::collections::BTreeMap;

use git2::{BranchType, ErrorCode, ObjectType};
use kelson_model::id::Revision;

use super::commits::{MAX_SPEC_BYTES, find_commit, revision_of, truncate_summary};
use super::error::SourceError;
use super::git::GitSource;
use super::object_id::oid_of;

/// A commit's metadata, for display. It is supplied by the committer and not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitInfo {
    /// The commit.
    pub revision: Revision,
    /// The author's name.
    pub author: String,
    /// The author's mail address.
    pub email: String,
    /// The first line of the message, at most 200 characters.
    pub summary: String,
    /// The commit time in Unix seconds, by the committer's clock.
    pub time: i64,
    /// Its parents.
    pub parents: Vec<Revision>,
}

impl CommitInfo {
    /// The author's name or, without one, the mail address.
    pub fn author_name(&self) -> &str {
        match self.author.is_empty() {
            true => &self.email,
            false => &self.author,
        }
    }
}

impl GitSource {
    /// Whether `older` is `newer` or one of its ancestors, so that the move is a fast-forward.
    ///
    /// A commit that the repository lacks is not an ancestor.
    ///
    /// # Errors
    /// `Damaged`, `Gone`.
    pub fn is_ancestor(&self, older: &Revision, newer: &Revision) -> Result<bool, SourceError> {
        self.read(|repository| {
            let what = || SourceError::damaged(format!("the history of commit {newer}"));
            let (old, new) = (
                oid_of(older).map_err(what())?,
                oid_of(newer).map_err(what())?,
            );
            if old == new {
                return Ok(true);
            }
            if repository.find_commit(old).is_err() {
                return Ok(false);
            }
            repository.graph_descendant_of(new, old).map_err(what())
        })
    }

    /// Lists up to three local branches that contain a commit.
    ///
    /// # Errors
    /// `Damaged`, `Gone`.
    pub fn branches_with(&self, revision: &Revision) -> Result<Vec<String>, SourceError> {
        const MAX_BRANCHES: usize = 3;
        self.read(|repository| {
            let what = || SourceError::damaged(format!("the branches with commit {revision}"));
            let wanted = oid_of(revision).map_err(what())?;
            let mut names = Vec::new();
            if repository.find_commit(wanted).is_err() {
                return Ok(names);
            }
            for branch in repository
                .branches(Some(BranchType::Local))
                .map_err(what())?
            {
                let (branch, _) = branch.map_err(what())?;
                let Some(tip) = branch.get().target() else {
                    continue;
                };
                if tip != wanted
                    && !repository
                        .graph_descendant_of(tip, wanted)
                        .map_err(what())?
                {
                    continue;
                }
                names.extend(branch.name().ok().flatten().map(str::to_owned));
                if names.len() >= MAX_BRANCHES {
                    break;
                }
            }
            Ok(names)
        })
    }

    /// Returns the tips of the local branches, by name.
    pub(crate) fn branches(&self) -> Result<BTreeMap<String, Revision>, SourceError> {
        self.read(|repository| {
            let what = || SourceError::git("to list the branches");
            let mut tips = BTreeMap::new();
            for branch in repository
                .branches(Some(BranchType::Local))
                .map_err(what())?
            {
                let (branch, _) = branch.map_err(what())?;
                if let (Ok(Some(name)), Some(tip)) = (branch.name(), branch.get().target()) {
                    tips.insert(name.to_owned(), revision_of(tip)?);
                }
            }
            Ok(tips)
        })
    }

    /// Describes a commit.
    ///
    /// # Errors
    /// `NoSuchRevision`, `Damaged`, `Gone`.
    pub fn commit(&self, revision: &Revision) -> Result<CommitInfo, SourceError> {
        self.read(|repository| {
            let commit = find_commit(repository, revision)?;
            let author = commit.author();
            let message = String::from_utf8_lossy(commit.message_bytes());
            let summary = message.trim_start().lines().next().unwrap_or_default();
            Ok(CommitInfo {
                revision: revision.clone(),
                author: truncate_summary(&String::from_utf8_lossy(author.name_bytes())),
                email: truncate_summary(&String::from_utf8_lossy(author.email_bytes())),
                summary: truncate_summary(summary),
                time: commit.time().seconds(),
                parents: commit
                    .parent_ids()
                    .map(revision_of)
                    .collect::<Result<_, _>>()?,
            })
        })
    }

    /// Resolves a revision specifier: a branch, a tag, `HEAD`, `HEAD~2` or an abbreviated hash.
    ///
    /// # Errors
    /// `NoSuchRevision`, also for `HEAD` of a repository without commits; `AmbiguousRevision`,
    /// `Gone`.
    pub fn resolve(&self, spec: &str) -> Result<Revision, SourceError> {
        let no_such = || SourceError::NoSuchRevision {
            spec: truncate_summary(spec),
        };
        if spec.is_empty() || spec.len() > MAX_SPEC_BYTES {
            return Err(no_such());
        }
        self.read(|repository| {
            let found = repository
                .revparse_single(spec)
                .and_then(|object| object.peel(ObjectType::Commit));
            match found {
                Ok(commit) => revision_of(commit.id()),
                Err(cause) if cause.code() == ErrorCode::Ambiguous => {
                    Err(SourceError::AmbiguousRevision {
                        spec: truncate_summary(spec),
                    })
                }
                Err(_) => Err(no_such()),
            }
        })
    }
}
