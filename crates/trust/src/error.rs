//! The error type for keys, certificates and their files.

use std::io;
use std::path::{Path, PathBuf};

/// Why a key, certificate or credential cannot be created or used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A file cannot be read or written.
    #[error("{path}: {source}", path = .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The system's random source failed.
    #[error("the system's random number generator failed: {0}")]
    Random(io::Error),
    /// Data is malformed or invalid.
    #[error("{what} cannot be used: {why}")]
    Unusable {
        /// `the certificate`, `/etc/kelson/credentials`.
        what: String,
        /// What is wrong with it.
        why: String,
    },
    /// A certificate or signature could not be created.
    #[error("cannot create {what}: {why}")]
    Creation {
        /// `the certificate of agt_3`.
        what: String,
        /// The library's error.
        why: String,
    },
}

impl TrustError {
    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self + '_ {
        |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    pub(crate) fn unusable(what: impl Into<String>, why: impl ToString) -> Self {
        Self::Unusable {
            what: what.into(),
            why: why.to_string(),
        }
    }

    pub(crate) fn creation(what: impl Into<String>, why: impl ToString) -> Self {
        Self::Creation {
            what: what.into(),
            why: why.to_string(),
        }
    }
}
