//! Classifies delivery failures and decides whether to retry them.

use std::time::Duration;

use kelson_trust::{OutboundError, OutboundResponse};

/// GitHub's minimum wait after a secondary rate limit, which it may report only in the body.
const SECONDARY_LIMIT: Duration = Duration::from_secs(60);

/// Why a delivery failed. It contains no address or secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeliveryError {
    /// It cannot succeed with the current configuration.
    #[error("{0}")]
    Permanent(String),
    /// There was no response, or an invalid one.
    #[error("{0}")]
    Transient(String),
    /// The receiver returned an error status.
    #[error("it returned {status}{explanation}")]
    Rejected {
        /// The HTTP status code.
        status: u16,
        /// The receiver's message after `: `, or nothing.
        explanation: String,
        /// The delay that the receiver requested.
        retry_after: Option<Duration>,
    },
}

impl DeliveryError {
    /// Returns the body of a successful response.
    pub(super) fn check_response(response: OutboundResponse) -> Result<Vec<u8>, Self> {
        match response.status {
            200..300 => Ok(response.body),
            403 if String::from_utf8_lossy(&response.body).contains("rate limit") => {
                Err(Self::Rejected {
                    status: 403,
                    explanation: response.explanation(),
                    retry_after: response.retry_after.or(Some(SECONDARY_LIMIT)),
                })
            }
            status => Err(Self::Rejected {
                status,
                explanation: response.explanation(),
                retry_after: response.retry_after,
            }),
        }
    }

    /// The likely remedy, if an operation on the pull requests of a forge has failed with this.
    pub fn forge_hint(&self) -> &'static str {
        match self {
            Self::Permanent(_) => {
                "set a receiver with `kelson config set receiver NAME forge=… api=… \
                 repository=… api-token=@FILE sources=…`, whose token can read and comment on \
                 pull requests"
            }
            Self::Transient(_) => {
                "check that the receiver's `api` is the URL of the forge's API, and that the \
                 members can reach it"
            }
            Self::Rejected { .. } if self.retry_delay().is_some() => {
                "the forge is busy or unavailable; Kelson retries by itself"
            }
            Self::Rejected {
                status: 401 | 403, ..
            } => "give the receiver a valid token that can read and comment on pull requests",
            Self::Rejected { .. } => {
                "check the receiver's `api`, which ends with `/api/v1` for Gitea and `/api/v4` for \
                 GitLab, its `repository`, and that its token can see that repository"
            }
        }
    }

    /// The minimum delay before a retry, or `None` if retrying would not help.
    pub(crate) fn retry_delay(&self) -> Option<Duration> {
        match self {
            Self::Permanent(_) => None,
            Self::Transient(_) => Some(Duration::ZERO),
            // GitHub signals a rate limit with 403 and a reset time.
            Self::Rejected {
                status,
                retry_after,
                ..
            } => {
                retry_after.or(matches!(status, 408 | 409 | 429 | 500..).then_some(Duration::ZERO))
            }
        }
    }

    /// The time until the receiver's rate limit resets, if that is the cause.
    pub(crate) fn rate_limit(&self) -> Option<Duration> {
        match self {
            Self::Rejected {
                status: 403 | 429,
                retry_after,
                ..
            } => *retry_after,
            Self::Rejected { .. } | Self::Permanent(_) | Self::Transient(_) => None,
        }
    }

    pub(super) fn status(&self) -> Option<u16> {
        match self {
            Self::Rejected { status, .. } => Some(*status),
            Self::Permanent(_) | Self::Transient(_) => None,
        }
    }
}

impl From<OutboundError> for DeliveryError {
    fn from(error: OutboundError) -> Self {
        match error {
            OutboundError::Invalid(why) => Self::Permanent(why.to_owned()),
            OutboundError::Failed(why) => Self::Transient(why),
        }
    }
}
