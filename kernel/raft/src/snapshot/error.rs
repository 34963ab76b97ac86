//! The errors of reading and writing snapshots.

use std::io;
use std::path::{Path, PathBuf};

use crate::ClusterId;

/// What is wrong with a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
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
    /// The snapshot is corrupt.
    #[error("the snapshot {} is damaged: {detail}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        detail: &'static str,
    },
    /// A snapshot belongs to another cluster.
    #[error("{} belongs to cluster {found}, but this member belongs to {expected}", path.display())]
    WrongCluster {
        /// The file.
        path: PathBuf,
        /// The cluster in its header.
        found: ClusterId,
        /// The cluster of the data directory.
        expected: ClusterId,
    },
    /// A newer Kelson wrote this snapshot.
    #[error("{} has format version {found}; this binary supports up to version {supported}", path.display())]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// The version in its header.
        found: u32,
        /// The newest version known here.
        supported: u32,
    },
    /// A snapshot was asked for before anything was applied.
    #[error("there is nothing to make a snapshot of yet")]
    Nothing,
    /// There is not enough disk space, so the snapshot was not started.
    #[error("not enough disk space for a snapshot: {needed} bytes needed, {available} available")]
    NoSpace {
        /// The estimated size in bytes.
        needed: u64,
        /// The available bytes.
        available: u64,
    },
    /// The member stopped meanwhile.
    #[error("the member stopped before the snapshot was made")]
    Stopped,
}

impl SnapshotError {
    /// Wraps an I/O error with its operation and path.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io {
            action,
            path: path.to_owned(),
            source,
        }
    }

    /// Converts to an I/O error for openraft, preserving the kind and message.
    pub(crate) fn to_io(&self) -> io::Error {
        let kind = match self {
            Self::Io { source, .. } => source.kind(),
            Self::NoSpace { .. } => io::ErrorKind::StorageFull,
            Self::Nothing | Self::Stopped => io::ErrorKind::Other,
            Self::Damaged { .. } | Self::WrongCluster { .. } | Self::UnknownVersion { .. } => {
                io::ErrorKind::InvalidData
            }
        };
        io::Error::new(kind, self.to_string())
    }
}
