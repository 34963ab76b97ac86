//! Looks up commits and their trees.

use git2::{ErrorCode, Oid, Repository};
use kelson_model::id::{ParseIdError, Revision};

use super::error::{SourceError, commit_location};
use super::object_id::oid_of;

/// Maximum size of a revision specifier, in bytes.
pub(super) const MAX_SPEC_BYTES: usize = 1024;

/// Maximum length of a commit's subject line, in characters.
const MAX_SUMMARY_CHARS: usize = 200;

/// Truncates user-supplied text for an error or a report.
pub(super) fn truncate_summary(text: &str) -> String {
    text.chars().take(MAX_SUMMARY_CHARS).collect()
}

/// Converts a git object ID to a revision.
pub(super) fn revision_of(oid: Oid) -> Result<Revision, SourceError> {
    let damaged = |cause: ParseIdError| SourceError::Damaged {
        what: format!("commit {oid}"),
        detail: cause.to_string(),
    };
    oid.to_string().parse().map_err(damaged)
}

pub(super) fn find_commit<'r>(
    repository: &'r Repository,
    revision: &Revision,
) -> Result<git2::Commit<'r>, SourceError> {
    oid_of(revision)
        .and_then(|oid| repository.find_commit(oid))
        .map_err(|cause| match cause.code() {
            ErrorCode::NotFound => SourceError::NoSuchRevision {
                spec: revision.to_string(),
            },
            _ => SourceError::damaged(commit_location(revision))(cause),
        })
}

pub(super) fn tree_of<'r>(
    repository: &'r Repository,
    revision: &Revision,
) -> Result<git2::Tree<'r>, SourceError> {
    let commit = find_commit(repository, revision)?;
    commit.tree().map_err(SourceError::damaged(format!(
        "the files of commit {revision}"
    )))
}
