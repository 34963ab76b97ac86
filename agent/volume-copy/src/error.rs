//! Why a copy failed.

use std::io;
use std::path::{Path, PathBuf};

/// A failure of one side of a copy.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// Another connection can resume the copy.
    #[error("the connection between the agents failed: {0}")]
    Connection(io::Error),
    /// The peer does not follow the protocol.
    #[error("the other agent sent {0}")]
    Protocol(&'static str),
    /// A file of this side cannot be read or written.
    #[error("/{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// The receiver has too little space.
    #[error(
        "the disk is full, or too small for the data; free space there, raise an enforced size, or choose another node"
    )]
    Full,
}

pub(crate) type Result<T> = std::result::Result<T, CopyError>;

impl CopyError {
    /// Puts a name before the path of a file error.
    pub(crate) fn within(self, name: impl AsRef<Path>) -> Self {
        match self {
            Self::File(path, error) => {
                Self::File(name.as_ref().iter().chain(&path).collect(), error)
            }
            Self::Connection(_) | Self::Protocol(_) | Self::Full => self,
        }
    }
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            _ => Self::File(PathBuf::new(), error),
        }
    }
}

impl From<rustix::io::Errno> for CopyError {
    fn from(error: rustix::io::Errno) -> Self {
        io::Error::from(error).into()
    }
}
