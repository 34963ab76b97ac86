//! Limits on the size of what is read from a commit.

use kelson_model::declared::Git;

/// Limits on reading a commit or a directory.
///
/// A repository may contain mistakes or, if many users can push, hostile content. Exceeding a limit
/// gives a [`TreeError`](super::TreeError) that names it, never a long wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a manifest: 1 MiB.
    pub manifest_bytes: u64,
    /// Maximum number of manifests per commit: 100,000.
    pub files: usize,
    /// Maximum total size of a commit's manifests: 512 MiB.
    pub total_bytes: u64,
    /// Maximum size of a referenced file, such as a component or a task's file: 64 MiB.
    pub artifact_bytes: u64,
    /// Maximum directory depth: 64.
    pub depth: usize,
    /// Maximum number of entries of any type visited per listing: 1,000,000.
    pub entries: usize,
    /// Maximum size of a `.kelsonignore`: 64 KiB. Each is also limited to 1,000 patterns.
    pub ignore_bytes: u64,
    /// Maximum number of errors listed individually: 1,000.
    pub errors: usize,
}

/// Maximum number of patterns in a `.kelsonignore`.
pub(super) const MAX_IGNORE_PATTERNS: usize = 1_000;

impl Limits {
    /// The limits for a remote repository: 16 MiB of manifests, unless its Source sets another
    /// limit. Parsed manifests can take fifty times that in the member's memory, and users with
    /// push access are not always trusted.
    pub(crate) fn for_remote(git: &Git) -> Self {
        let (defaults, given) = (Self::default(), git.max_bytes.map_or(16 << 20, |it| it.0));
        Self {
            total_bytes: given.min(defaults.total_bytes),
            ..defaults
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            manifest_bytes: 1 << 20,
            files: 100_000,
            total_bytes: 512 << 20,
            artifact_bytes: 64 << 20,
            depth: 64,
            entries: 1_000_000,
            ignore_bytes: 64 << 10,
            errors: 1_000,
        }
    }
}
