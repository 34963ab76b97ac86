//! Defines the [`ManifestSource`] trait and its listing of manifests and unreadable entries.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdSet;
use imbl::ordset::DiffItem;
use kelson_model::id::Revision;

use super::error::SourceError;
use super::limits::Limits;
use super::object_id::BlobId;

/// Whether a file is executable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileMode {
    /// An ordinary file (git's 100644).
    Plain,
    /// An executable file (git's 100755).
    Executable,
}

/// A manifest in a listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeFile {
    /// The path from the repository root, with `/` as the separator.
    pub path: Arc<str>,
    /// The ID of its content.
    pub blob: BlobId,
    /// In bytes.
    pub size: u64,
    /// As recorded by git, or as on disk.
    pub mode: FileMode,
}

/// An entry that could be a manifest but cannot be read as one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeError {
    /// The path from the repository root. Bytes that are not UTF-8 are shown as `\xNN`.
    pub path: Arc<str>,
    /// The reason.
    pub cause: TreeErrorKind,
}

impl TreeError {
    /// Whether it is a link to a directory, which is a warning and not an error.
    pub fn is_linked_directory(&self) -> bool {
        matches!(self.cause, TreeErrorKind::LinkedDirectory { .. })
    }
}

/// Why an entry of a listing cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TreeErrorKind {
    /// A symbolic link that is named like a manifest.
    #[error("it is a symbolic link, which is not followed")]
    Symlink,
    /// A symbolic link to a directory that may hold manifests.
    #[error("it is a symbolic link, which is not followed: manifests behind it are not read")]
    LinkedDirectory {
        /// From the repository root, if the link resolves within the repository.
        target: Option<String>,
    },
    /// A submodule or a nested repository.
    #[error("it is a separate git repository: its manifests are not part of this one")]
    OtherRepository,
    /// A device, a socket or a pipe; only on disk.
    #[error("it is not a regular file")]
    NotAFile,
    /// A name that is not UTF-8.
    #[error("its name is not UTF-8")]
    NameNotUtf8,
    /// A name that git itself never writes.
    #[error("its name contains a slash, or appears twice in its directory")]
    MalformedName,
    /// A manifest that is larger than its limit.
    #[error("it has {size} bytes; a manifest has at most {limit}")]
    TooLarge {
        /// In bytes.
        size: u64,
        /// In bytes.
        limit: u64,
    },
    /// Too many manifests; those after the limit are not in the listing.
    #[error("there are more than {limit} manifests")]
    TooManyFiles {
        /// The limit.
        limit: usize,
    },
    /// The total size of the manifests exceeds the limit. Those after it are not listed.
    #[error("the manifests have more than {limit} bytes together")]
    TooManyBytes {
        /// In bytes.
        limit: u64,
    },
    /// Too many entries of any type. Those after the limit are not listed.
    #[error("there are more than {limit} files and folders")]
    TooManyEntries {
        /// The limit.
        limit: usize,
    },
    /// A directory that is nested too deeply.
    #[error("it is more than {limit} folders deep")]
    TooDeep {
        /// The limit.
        limit: usize,
    },
    /// An unusable `.kelsonignore`. Its exclusions are unknown, so nothing in its directory is
    /// listed.
    #[error("it cannot be used, so its directory is not read: {reason}")]
    BadIgnoreFile {
        /// The error message.
        reason: &'static str,
        /// The line, from 1, or 0 for the whole file.
        line: u32,
        /// The column in characters, from 1, or 0 for the whole file.
        column: u32,
    },
    /// An entry on disk that could not be read.
    #[error("it cannot be read: {reason}")]
    Unreadable {
        /// The operating system's error.
        reason: String,
    },
    /// There are more errors than are listed.
    #[error("there are more than {limit} errors; the others are not listed")]
    TooManyErrors {
        /// The limit.
        limit: usize,
    },
}

impl TreeErrorKind {
    /// The line and column of the error, both from 1, or 0 if it has no position.
    pub fn position(&self) -> (u32, u32) {
        match self {
            Self::BadIgnoreFile { line, column, .. } => (*line, *column),
            Self::Symlink
            | Self::LinkedDirectory { .. }
            | Self::OtherRepository
            | Self::NotAFile
            | Self::NameNotUtf8
            | Self::MalformedName
            | Self::TooLarge { .. }
            | Self::TooManyFiles { .. }
            | Self::TooManyBytes { .. }
            | Self::TooManyEntries { .. }
            | Self::TooDeep { .. }
            | Self::Unreadable { .. }
            | Self::TooManyErrors { .. } => (0, 0),
        }
    }

    /// A suggested fix.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Symlink => "commit the file itself, or list the link in .kelsonignore",
            Self::LinkedDirectory { .. } => {
                "move the directory here, use it as an overlay's base, or list the link in .kelsonignore"
            }
            Self::OtherRepository => {
                "copy the manifests of this submodule or nested repository into this one, or \
                 list the directory in .kelsonignore"
            }
            Self::NotAFile => "remove it, or list it in .kelsonignore",
            Self::NameNotUtf8 => "rename it with UTF-8 text",
            Self::MalformedName => "commit its directory again; run `git fsck` for details",
            Self::TooLarge { .. } => {
                "split it, or list it in .kelsonignore if it is not a manifest"
            }
            Self::TooManyBytes { .. } => {
                "keep manifests in their own directory, or raise the Source's `git.maxBytes`"
            }
            Self::TooManyFiles { .. } | Self::TooManyEntries { .. } => {
                "keep manifests in their own directory: kelson/, or the one given with --path"
            }
            Self::TooDeep { .. } => "move it up, or list a parent directory in .kelsonignore",
            Self::BadIgnoreFile { .. } => "it has the syntax of .gitignore, in UTF-8",
            Self::Unreadable { .. } => "fix its permissions, or list it in .kelsonignore",
            Self::TooManyErrors { .. } => "fix the listed errors first",
        }
    }
}

/// The manifests of one commit or directory, and the errors of its unreadable entries.
///
/// If [`errors`](Self::errors) is not empty, desired objects may be missing, so nothing may be
/// pruned on the basis of this listing.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Listing {
    /// The manifest directory, from the repository root. Empty for the root itself.
    pub directory: Arc<str>,
    /// The manifests, sorted by their unique paths. Listings of successive commits share structure.
    pub files: OrdSet<TreeFile>,
    /// The unreadable entries, sorted by path.
    pub errors: Vec<TreeError>,
}

impl Listing {
    /// Finds a manifest by its path.
    pub fn file(&self, path: &str) -> Option<&TreeFile> {
        self.first_from(path).filter(|file| *file.path == *path)
    }

    /// Whether there is a manifest at or below this path.
    pub(crate) fn has_any_at(&self, location: &str) -> bool {
        let directory = match location {
            "" => String::new(),
            _ => format!("{location}/"),
        };
        let first = self.first_from(&directory);
        first.is_some_and(|it| it.path.starts_with(&directory)) || self.file(location).is_some()
    }

    fn first_from(&self, path: &str) -> Option<&TreeFile> {
        let first = TreeFile {
            path: path.into(),
            blob: BlobId::from_bytes([0; 20]),
            size: 0,
            mode: FileMode::Plain,
        };
        self.files.range(first..).next()
    }

    /// The manifests removed and added since another listing. Shared structure is skipped.
    pub fn changes_since<'a>(&'a self, before: &'a Self) -> (Vec<&'a TreeFile>, Vec<&'a TreeFile>) {
        let (mut removed, mut added) = (Vec::new(), Vec::new());
        for item in before.files.diff(&self.files) {
            match item {
                DiffItem::Remove(file) => removed.push(file),
                DiffItem::Add(file) => added.push(file),
            }
        }
        (removed, added)
    }

    /// Truncates a listing to the overall limits, with an error for each that is exceeded. `bytes`
    /// is the total size of its files.
    pub(super) fn bounded(
        directory: &str,
        (mut files, bytes): (OrdSet<TreeFile>, u64),
        mut errors: Vec<TreeError>,
        limits: &Limits,
    ) -> Self {
        let location: Arc<str> = Arc::from(directory);
        if files.len() > limits.files {
            files = files.iter().take(limits.files).cloned().collect();
            errors.push(TreeError {
                path: Arc::clone(&location),
                cause: TreeErrorKind::TooManyFiles {
                    limit: limits.files,
                },
            });
        }
        if bytes > limits.total_bytes {
            let mut total = 0_u64;
            let fitting = files.iter().take_while(|file| {
                total = total.saturating_add(file.size);
                total <= limits.total_bytes
            });
            files = fitting.cloned().collect();
            errors.extend((total > limits.total_bytes).then(|| TreeError {
                path: Arc::clone(&location),
                cause: TreeErrorKind::TooManyBytes {
                    limit: limits.total_bytes,
                },
            }));
        }
        errors.sort_by(|a, b| a.path.cmp(&b.path));
        if errors.len() > limits.errors {
            errors.truncate(limits.errors);
            let cause = TreeErrorKind::TooManyErrors {
                limit: limits.errors,
            };
            errors.push(TreeError {
                path: Arc::clone(&location),
                cause,
            });
        }
        Self {
            directory: location,
            files,
            errors,
        }
    }
}

impl fmt::Debug for Listing {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Listing")
            .field("folder", &self.directory)
            .field("files", &self.files.len())
            .field("faults", &self.errors)
            .finish()
    }
}

/// A file that a manifest references.
#[derive(Clone, PartialEq, Eq)]
pub struct Artifact {
    /// The ID of its content.
    pub blob: BlobId,
    /// Its mode.
    pub mode: FileMode,
    /// Its content.
    pub bytes: Bytes,
}

impl fmt::Debug for Artifact {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Artifact")
            .field("blob", &self.blob)
            .field("mode", &self.mode)
            .field("bytes", &self.bytes.len())
            .finish()
    }
}

/// Provides the manifests and referenced files of one commit or of the working tree.
///
/// All methods block on disk I/O.
pub trait ManifestSource: Send + Sync {
    /// Returns the commit, or `None` if the files can change at any time.
    fn revision(&self) -> Option<Revision>;

    /// Lists the manifests.
    ///
    /// # Errors
    /// The source as a whole cannot be read. Errors of single files are in the listing.
    fn files(&self) -> Result<Arc<Listing>, SourceError>;

    /// Lists the manifests below any directory as if it were the manifest directory.
    /// [`read`](Self::read) can read these too.
    ///
    /// # Errors
    /// `NoManifestDirectory`, or the source as a whole cannot be read.
    fn files_in(&self, directory: &str) -> Result<Arc<Listing>, SourceError>;

    /// Lists the sorted paths of all files and links below a directory, also those that a
    /// `.kelsonignore` names; `None` if it has more than `limit` entries.
    ///
    /// # Errors
    /// When the directory cannot be read.
    fn paths_below(
        &self,
        directory: &str,
        limit: usize,
    ) -> Result<Option<Vec<String>>, SourceError>;

    /// Reads a manifest of the listing.
    ///
    /// # Errors
    /// `NoSuchBlob` for a file that is not in this source's listing, and I/O errors.
    fn read(&self, file: &TreeFile) -> Result<Bytes, SourceError>;

    /// Reads any file by its path from the repository root. `.` and `..` are resolved and cannot
    /// leave the repository.
    ///
    /// # Errors
    /// `BadPath`, `NoSuchPath`, `NotAFile`, `TooLarge`, `LfsPointer`, and I/O errors.
    fn read_at(&self, path: &str) -> Result<Artifact, SourceError>;

    /// Returns the blob IDs of files without reading them, in the given order. If one is `None`,
    /// [`read_at`](Self::read_at) gives the content or the reason.
    ///
    /// # Errors
    /// The source as a whole cannot be read.
    fn blob_ids(&self, paths: &[&str]) -> Result<Vec<Option<BlobId>>, SourceError> {
        Ok(vec![None; paths.len()])
    }

    /// Finds the relevant files and directories that differ from another commit. `None` means
    /// unknown, so any may have changed.
    fn changed_since(
        &self,
        _other: &Revision,
        _is_relevant: &dyn Fn(&str) -> bool,
    ) -> Option<Vec<String>> {
        None
    }
}

/// Formats a file name, escaping bytes that are not UTF-8.
pub(super) fn display_name(name: &[u8]) -> String {
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        text.push_str(chunk.valid());
        for byte in chunk.invalid() {
            text.push_str(&format!("\\x{byte:02x}"));
        }
    }
    text
}

/// Whether the content is a Git LFS pointer.
pub(super) fn is_lfs_pointer(bytes: &[u8]) -> bool {
    bytes.len() <= 1024 && bytes.starts_with(b"version https://git-lfs.github.com/spec/")
}
