//! The errors that abort a sync pass, and their retry delays.

use std::time::Duration;

use kelson_model::request::Refusal;

use crate::client::PortError;
use crate::source::SourceError;

/// Why a pass was aborted.
#[derive(Debug)]
pub(crate) enum PassError {
    /// There is a newer revision.
    Superseded,
    /// The kernel's state has changed since planning. Includes the number of consecutive conflicts.
    Conflict(Refusal, u32),
    /// The kernel did not answer.
    Port(PortError),
    /// A file cannot be read for its upload, or for a comparison.
    Unreadable(Box<SourceError>),
    /// The runtime is shutting down.
    Stopped,
}

impl PassError {
    /// How long to wait before the next pass.
    pub(crate) fn retry_delay(&self) -> Option<Duration> {
        match self {
            Self::Superseded | Self::Stopped => None,
            Self::Conflict(_, times) => Some(Duration::from_millis(25 << (*times).min(8))),
            Self::Port(_) | Self::Unreadable(_) => Some(Duration::from_secs(1)),
        }
    }
}

impl From<PortError> for PassError {
    fn from(error: PortError) -> Self {
        Self::Port(error)
    }
}

/// Runs work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, PassError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        if error.is_panic() {
            tracing::error!(%error, "the sync loop stops");
        }
        PassError::Stopped
    })
}
