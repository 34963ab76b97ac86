//! Opens repositories and detects when one is deleted or replaced.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use git2::{ErrorCode, Repository, RepositoryOpenFlags};

use super::error::SourceError;

/// The environment in which `git init` creates a repository that libgit2 can read. Unlike the
/// corresponding flags, it is harmless to older versions of git.
pub const READABLE_FORMATS: [(&str, &str); 2] = [
    ("GIT_DEFAULT_HASH", "sha1"),
    ("GIT_DEFAULT_REF_FORMAT", "files"),
];

/// Distinguishes a directory from one created later at the same path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    device: u64,
    inode: u64,
    /// File systems reuse inode numbers immediately, so the creation time is compared if available.
    created: Option<SystemTime>,
}

/// The identity of a path, or `None` if it does not exist.
pub(super) fn identity(path: &Path) -> Option<Identity> {
    let found = std::fs::metadata(path).ok()?;
    Some(Identity {
        device: found.dev(),
        inode: found.ino(),
        created: found.created().ok(),
    })
}

/// Opens the repository that contains a path: a work tree, a subdirectory, a linked work tree or a
/// bare repository.
pub(super) fn discover(path: &Path) -> Result<Repository, SourceError> {
    let none: [&Path; 0] = [];
    Repository::open_ext(path, RepositoryOpenFlags::empty(), none)
        .map_err(|cause| open_error(path, &cause))
}

/// Opens exactly this repository and never one above it.
pub(super) fn reopen(git_dir: &Path) -> Result<Repository, SourceError> {
    if !repository_exists(git_dir) {
        return Err(SourceError::Gone {
            path: git_dir.to_owned(),
        });
    }
    let none: [&Path; 0] = [];
    Repository::open_ext(git_dir, RepositoryOpenFlags::NO_SEARCH, none).map_err(|cause| {
        if cause.code() == ErrorCode::NotFound {
            SourceError::Gone {
                path: git_dir.to_owned(),
            }
        } else {
            open_error(git_dir, &cause)
        }
    })
}

/// Whether a repository exists, judging by its `HEAD`.
pub(super) fn repository_exists(git_dir: &Path) -> bool {
    git_dir.join("HEAD").symlink_metadata().is_ok()
}

fn open_error(path: &Path, cause: &git2::Error) -> SourceError {
    let detail = cause.message();
    let unsupported = |reason: &str| SourceError::Unsupported {
        path: path.to_owned(),
        reason: reason.to_owned(),
    };
    match cause.code() {
        ErrorCode::NotFound => SourceError::NotFound {
            path: path.to_owned(),
        },
        ErrorCode::Owner => SourceError::NotOwned {
            path: owned_path(path, detail),
        },
        _ if detail.contains("extensions.refstorage") => unsupported(
            "reftable; run `git refs migrate --ref-format=files` in it, or clone it with \
             `--ref-format=files`",
        ),
        _ if detail.contains("object format") => unsupported(
            "SHA-256; convert it with `git init --object-format=sha1 NEW` and `git fast-export \
             --all | git -C NEW fast-import`",
        ),
        _ if detail.contains("unsupported") || detail.contains("repositoryformatversion") => {
            unsupported(&format!("{detail}; use a clone without that feature"))
        }
        _ => SourceError::Git {
            operation: "to open the repository",
            detail: detail.to_owned(),
        },
    }
}

/// The directory to add to `safe.directory`: the one in git's error, which may be an ancestor of
/// `path`.
fn owned_path(path: &Path, detail: &str) -> PathBuf {
    let named = detail
        .split('\'')
        .nth(1)
        .map(|text| text.trim_end_matches('/'))
        .filter(|text| !text.is_empty());
    let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    named.map_or(path, PathBuf::from)
}
