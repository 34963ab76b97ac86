//! The errors of the write-ahead log.

use std::io;
use std::path::{Path, PathBuf};

use crate::ClusterId;

/// What is wrong with the log of a member; none of these is ever repaired silently.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The operating system refused an operation.
    #[error("{action} {}: {source}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The disk is full.
    #[error("no space left for the log: {action} {}; free some space and start the member again", path.display())]
    DiskFull {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
    },
    /// A segment is corrupt.
    #[error("the log is damaged: {} at byte {offset}: {detail}; replace the member, or restore a backup if it is the only one", path.display())]
    Damaged {
        /// The segment.
        path: PathBuf,
        /// The byte offset in the segment.
        offset: u64,
        /// What is wrong there.
        detail: String,
    },
    /// A segment between the first and the last is not there.
    #[error("the log is damaged: segment {} is missing, but later segments exist", path.display())]
    MissingSegment {
        /// Where it should be.
        path: PathBuf,
    },
    /// Entries between the purge mark and the last entry are not there.
    #[error("the log in {} is damaged: entry {expected} is missing, the next one there is {found}", path.display())]
    MissingEntries {
        /// The log's directory.
        path: PathBuf,
        /// The entry that should come next.
        expected: u64,
        /// The entry that does.
        found: u64,
    },
    /// A segment belongs to another cluster.
    #[error("{} belongs to cluster {found}, but this member belongs to {expected}", path.display())]
    WrongCluster {
        /// The segment.
        path: PathBuf,
        /// The cluster in its header.
        found: ClusterId,
        /// The cluster of the data directory.
        expected: ClusterId,
    },
    /// A newer Kelson wrote this segment.
    #[error("{} has format version {found}; this binary supports up to version {supported}", path.display())]
    UnknownVersion {
        /// The segment.
        path: PathBuf,
        /// The version in its header.
        found: u32,
        /// The newest version known here.
        supported: u32,
    },
    /// The log was closed, or has failed before.
    #[error("the log is closed")]
    Closed,
}

impl LogError {
    /// Wraps an I/O error with its operation and path. A full disk gets its own variant.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::DiskFull {
                action,
                path: path.to_owned(),
            },
            _ => Self::Io {
                action,
                path: path.to_owned(),
                source,
            },
        }
    }

    /// Converts to an I/O error for openraft, preserving the kind and message.
    pub(crate) fn to_io(&self) -> io::Error {
        let kind = match self {
            Self::Io { source, .. } => source.kind(),
            Self::DiskFull { .. } => io::ErrorKind::StorageFull,
            Self::Closed => io::ErrorKind::BrokenPipe,
            Self::Damaged { .. }
            | Self::MissingSegment { .. }
            | Self::MissingEntries { .. }
            | Self::WrongCluster { .. }
            | Self::UnknownVersion { .. } => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, self.to_string())
    }
}
