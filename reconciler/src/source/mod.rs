//! Reads manifests from a branch of a local git repository or from a directory.
//!
//! This module decides which files of a commit are manifests, which commit is a branch's tip, and
//! when to check again. It never interprets a manifest (that is `kelson-reconciler-core`) and never
//! writes to the repository, its references or its index.
//!
//! It is the only user of `git2` and `notify`, and neither appears in its signatures.
//!
//! *Flow.* [`RefWatcher`] signals a possible change, and [`GitSource::tip`] returns the branch's
//! current commit. [`GitSource::tree`] lists that commit's manifests by object ID, so that each is
//! parsed only once. [`GitSource::blob`] and [`GitSource::blob_at`] read contents. The newest
//! commit wins: a late caller simply reads the tip.
//!
//! *Guarantees.* A listing reflects one commit, even if the branch moves meanwhile. Errors in
//! individual files are part of the listing ([`TreeError`]), so that the valid files can proceed.
//! Only [`WorkTree`] and [`GitSource::uncommitted`] read the working tree.
//!
//! *Assumes.* Everything here blocks: an async caller uses `spawn_blocking`, and holds nothing
//! across an await.
//!
//! Read next: `git.rs` (a branch), `selection.rs` (which files), `watch.rs` (when).

mod commits;
mod contents;
mod delta;
mod edited;
mod entries;
mod error;
mod file_history;
mod git;
mod history;
mod ignore;
mod ignore_syntax;
mod large_directories;
mod limits;
mod listing;
mod location;
mod object_id;
mod patch;
mod path;
mod remotes;
mod repository;
mod selection;
mod skipped;
mod tree;
mod uncommitted;
mod watch;
mod work_tree;

#[cfg(test)]
pub(crate) mod tests;

pub use edited::{EditedSource, Edits};
pub use error::SourceError;
pub use file_history::{Comparison, FileCommit, FileHistory};
pub use git::{CommitFiles, GitSource, Tip};
pub use history::CommitInfo;
pub use limits::Limits;
pub use listing::{
    Artifact, FileMode, Listing, ManifestSource, TreeError, TreeErrorKind, TreeFile,
};
pub(crate) use location::open_within;
pub use location::{ManifestLocation, open_repository};
pub use object_id::{BlobId, ParseObjectIdError};
pub use patch::file_patch;
pub use repository::READABLE_FORMATS;
pub(crate) use skipped::{Search, skipped_files, skipped_manifests};
pub use uncommitted::{Change, Uncommitted};
pub use watch::{RefWakeup, RefWatcher, WakeupCause, WatchMode, WatchPaths};
pub use work_tree::WorkTree;
