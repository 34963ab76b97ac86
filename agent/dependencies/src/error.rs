//! Why dependencies cannot be resolved or installed.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// A failure. Its message contains no credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A line of a lockfile is invalid.
    #[error("line {line} of the lockfile: {problem}")]
    Line {
        /// From 1.
        line: usize,
        /// What is wrong with it.
        problem: String,
    },
    /// A lockfile as a whole, or a package to resolve, is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The node lacks the client.
    #[error("cannot find {0} on PATH")]
    MissingClient(&'static str),
    /// A client or runtime that the node lacks cannot be fetched.
    #[error(
        "cannot fetch {tool}: {cause}; install it on the node, or set CONDA_CHANNEL_ALIAS to a \
         mirror of conda-forge or HTTPS_PROXY to a proxy, and restart the agent"
    )]
    Fetch {
        /// Its name.
        tool: &'static str,
        /// Why.
        cause: Box<Self>,
    },
    /// A server did not deliver a file.
    #[error("cannot download {url}: {reason}")]
    Download {
        /// Its host and file name.
        url: String,
        /// Why.
        reason: String,
    },
    /// The client failed, or its result cannot be used.
    #[error("{program} failed: {output}")]
    Client {
        /// Its name.
        program: String,
        /// Its error messages.
        output: String,
    },
    /// A download differs from the lockfile.
    #[error("checksum mismatch for {package}: the lockfile has {expected}, the download {found}")]
    Checksum {
        /// As in the lockfile.
        package: String,
        /// A SHA-256.
        expected: String,
        /// A SHA-256.
        found: String,
    },
    /// The client took too long, and was killed.
    #[error("the installation did not finish within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The caller has cancelled the work.
    #[error("the installation was cancelled")]
    Cancelled,
    /// Another user could replace the cache's content.
    #[error(
        "the dependency cache {} must be owned by the agent's user, and not writable by other \
         users",
        .0.display()
    )]
    ForeignCache(PathBuf),
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl Error {
    /// Names the tool whose installation failed, unless another one was the cause.
    pub(crate) fn while_fetching(self, tool: &'static str) -> Self {
        if matches!(self, Self::Cancelled | Self::Fetch { .. }) {
            return self;
        }
        let cause = Box::new(self);
        Self::Fetch { tool, cause }
    }
}
