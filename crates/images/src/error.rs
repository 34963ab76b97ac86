//! Errors, with messages for the person who wrote the manifest.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use kelson_model::text::truncate;

/// The causes that a caller can tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// A malformed reference, URL, manifest, archive or setting.
    Invalid,
    /// The server does not have it.
    NotFound,
    /// Credentials are missing, malformed or rejected.
    Denied,
    /// The image is not built for this node.
    Platform,
    /// The content has another digest.
    Digest,
    /// The content exceeds its stated size or a limit.
    TooLarge,
    /// An archive entry leads out of its directory.
    Escape,
    /// No connection could be made.
    Unreachable,
    /// The server fails or limits the request rate.
    Unavailable,
    /// The download ended early.
    Truncated,
    /// The disk is full.
    DiskFull,
    /// Another local I/O error.
    Io,
}

/// A failed lookup, download or extraction. The message never contains credentials.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    /// The pause that the server has asked for.
    pub(crate) retry_after: Option<Duration>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Display) -> Self {
        // Parts of it come from servers and archives.
        let message = truncate(&message.to_string(), 1000).replace(char::is_control, " ");
        Self {
            kind,
            message,
            retry_after: None,
        }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn context(self, what: impl Display) -> Self {
        self.with_message(format!("{what}: {self}"))
    }

    pub(crate) fn with_message(&self, message: impl Display) -> Self {
        Self {
            retry_after: self.retry_after,
            ..Self::new(self.kind, message)
        }
    }

    /// The cause.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The pause that the server has asked for.
    pub fn retry_after(&self) -> Option<Duration> {
        self.retry_after
    }

    /// Whether the same request may succeed later without any change by the user.
    pub fn is_transient(&self) -> bool {
        use ErrorKind::{Truncated, Unavailable, Unreachable};
        matches!(self.kind, Unreachable | Unavailable | Truncated)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::new(
                ErrorKind::DiskFull,
                "the disk is full; free space in the agent's data directory",
            ),
            _ if error.raw_os_error().is_some() => Self::new(ErrorKind::Io, error),
            _ => Self::invalid(error),
        }
    }
}

impl From<rustix::io::Errno> for Error {
    fn from(error: rustix::io::Errno) -> Self {
        io::Error::from(error).into()
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        Self::new(ErrorKind::Io, error)
    }
}
