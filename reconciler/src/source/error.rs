//! Errors that affect a source as a whole. An error in a single file is a
//! [`TreeError`](super::TreeError).

use std::path::{Path, PathBuf};

use kelson_model::id::Revision;

use super::object_id::BlobId;

/// Why a source could not be read.
///
/// The variants distinguish setup errors that a user must fix (`NotFound`, `NotOwned`,
/// `DetachedHead`, `Unsupported`, ...), possibly transient errors (`Gone`, `Damaged`, `Io`), and
/// invalid requests (`NoSuchRevision`, `NoSuchPath`, `TooLarge`, ...).
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// There is no repository at a path or in any parent directory.
    #[error("no git repository at `{}` or in any parent directory; create one with `git init`", path.display())]
    NotFound {
        /// Where the search started.
        path: PathBuf,
    },
    /// The repository has disappeared since the source was opened. It may return.
    #[error("the git repository `{}` is gone", path.display())]
    Gone {
        /// The repository's git directory.
        path: PathBuf,
    },
    /// The repository belongs to another user, and git refuses to trust it.
    #[error(
        "the git repository `{}` belongs to another user; if you trust it: git config --global --add safe.directory {}",
        path.display(), quoted(path)
    )]
    NotOwned {
        /// The path to add to `safe.directory`.
        path: PathBuf,
    },
    /// The repository has an unsupported format, such as reftables or SHA-256 IDs.
    #[error("the git repository `{}` has a format that kelson cannot read: {reason}", path.display())]
    Unsupported {
        /// The repository.
        path: PathBuf,
        /// The unsupported feature.
        reason: String,
    },
    /// No branch was specified and none is checked out.
    #[error(
        "`{}` has no branch checked out (HEAD is detached at {head}); name the branch to follow with --branch",
        path.display()
    )]
    DetachedHead {
        /// The repository.
        path: PathBuf,
        /// The target of HEAD.
        head: String,
    },
    /// An invalid branch name.
    #[error("`{name}` is not a valid branch name")]
    BadBranch {
        /// The given name.
        name: String,
    },
    /// A revision specifier matches no commit.
    #[error("`{spec}` names no commit in this repository")]
    NoSuchRevision {
        /// The specifier.
        spec: String,
    },
    /// A revision specifier matches several objects.
    #[error("`{spec}` is ambiguous in this repository; give more digits of the commit")]
    AmbiguousRevision {
        /// The specifier.
        spec: String,
    },
    /// The `--path` directory does not exist. Callers hold the source instead of treating it as
    /// empty.
    #[error("there is no folder `{path}` in {location}")]
    NoManifestDirectory {
        /// The directory, from the repository root.
        path: String,
        /// The commit or work tree.
        location: String,
    },
    /// A file was given in place of a repository or directory.
    #[error("`{}` is a file; pass the directory that contains the manifests", path.display())]
    NotADirectory {
        /// The given path.
        path: PathBuf,
    },
    /// A referenced file does not exist.
    #[error("there is no file `{path}` in {location}")]
    NoSuchPath {
        /// The file, from the repository root.
        path: String,
        /// The commit or work tree.
        location: String,
    },
    /// The repository lacks a blob.
    #[error("there is no file content {id} in this repository")]
    NoSuchBlob {
        /// The blob's ID.
        id: BlobId,
    },
    /// A path that does not lead to a file.
    #[error("`{path}` is {found}, not a file")]
    NotAFile {
        /// The path, from the repository root.
        path: String,
        /// The entry's type, with its article: "a folder", "a symbolic link".
        found: &'static str,
    },
    /// A file that is larger than its limit.
    #[error("`{path}` has {size} bytes; at most {limit} are allowed")]
    TooLarge {
        /// The file.
        path: String,
        /// Its size in bytes.
        size: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// A Git LFS pointer, whose content is not in the repository.
    #[error(
        "`{path}` is a Git LFS pointer, whose content is not in the repository; commit the \
         file itself"
    )]
    LfsPointer {
        /// The file.
        path: String,
    },
    /// An invalid repository path.
    #[error("`{path}` is not a path within the repository: {reason}")]
    BadPath {
        /// The given path.
        path: String,
        /// Why it is invalid.
        reason: &'static str,
    },
    /// A commit names objects that cannot be read: the repository is damaged, shallow or partial.
    #[error("{what} cannot be read: {detail}")]
    Damaged {
        /// The object.
        what: String,
        /// Git's error message.
        detail: String,
    },
    /// A file system error.
    #[error("`{}` cannot be read", path.display())]
    Io {
        /// What was being read.
        path: PathBuf,
        /// The underlying error.
        #[source]
        cause: std::io::Error,
    },
    /// Any other git error.
    #[error("git failed {operation}: {detail}")]
    Git {
        /// The operation, phrased to follow "failed".
        operation: &'static str,
        /// Git's error message.
        detail: String,
    },
}

impl SourceError {
    /// Whether a retry may succeed without intervention.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Gone { .. } | Self::Damaged { .. } | Self::Io { .. } | Self::Git { .. } => true,
            Self::NotFound { .. }
            | Self::NotOwned { .. }
            | Self::Unsupported { .. }
            | Self::DetachedHead { .. }
            | Self::BadBranch { .. }
            | Self::NoSuchRevision { .. }
            | Self::AmbiguousRevision { .. }
            | Self::NoManifestDirectory { .. }
            | Self::NotADirectory { .. }
            | Self::NoSuchPath { .. }
            | Self::NoSuchBlob { .. }
            | Self::NotAFile { .. }
            | Self::TooLarge { .. }
            | Self::LfsPointer { .. }
            | Self::BadPath { .. } => false,
        }
    }

    pub(super) fn git(operation: &'static str) -> impl FnOnce(git2::Error) -> Self {
        move |cause| Self::Git {
            operation,
            detail: cause.message().to_owned(),
        }
    }

    pub(super) fn damaged(what: impl Into<String>) -> impl FnOnce(git2::Error) -> Self {
        move |cause| Self::Damaged {
            what: what.into(),
            detail: cause.message().to_owned(),
        }
    }

    pub(super) fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self {
        let path = path.to_owned();
        move |cause| Self::Io { path, cause }
    }
}

/// Names a commit in an error.
pub(super) fn commit_location(revision: &Revision) -> String {
    format!("commit {revision}")
}

/// Makes a path safe to paste into a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    // Only a NUL cannot be quoted, and no path has one.
    shlex::try_quote(&text).unwrap_or_default().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_safe_directory_fix_is_shell_quoted() {
        let plain = SourceError::NotOwned {
            path: PathBuf::from("/srv/a.git/"),
        };
        assert!(
            plain.to_string().ends_with("safe.directory /srv/a.git/"),
            "{plain}"
        );
        let spaced = SourceError::NotOwned {
            path: PathBuf::from("/srv/it's here"),
        };
        assert!(
            spaced
                .to_string()
                .ends_with(r#"safe.directory "/srv/it's here""#),
            "{spaced}"
        );
    }
}
