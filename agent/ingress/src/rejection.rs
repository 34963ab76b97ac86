//! The reasons for which the ingress answers a request itself.

use kelson_telemetry::Outcome;

/// Why a request has no response from a task.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rejection {
    BadHost,
    BadPath,
    BadBody,
    Connect,
    TransferCoding,
    NoProxyHeader,
    Forbidden,
    BodyTooLarge,
    /// With the seconds to wait.
    TooManyRequests(u64),
    NoPasswords,
    AuthUnavailable,
    BackendTls,
    NoRoute,
    /// Its host has moved since the TLS handshake, or is not the one that it was forwarded for.
    Misdirected,
    NoEndpoint,
    HoldOverflow,
    HoldTimeout,
    BackendFailed,
    Timeout,
}

impl Rejection {
    pub(crate) fn outcome(self) -> Outcome {
        match self {
            Self::BadHost
            | Self::BadPath
            | Self::BadBody
            | Self::Connect
            | Self::TransferCoding
            | Self::NoProxyHeader
            | Self::Forbidden
            | Self::BodyTooLarge
            | Self::TooManyRequests(_)
            | Self::Misdirected
            | Self::NoRoute => Outcome::ClientError,
            Self::NoPasswords
            | Self::AuthUnavailable
            | Self::NoEndpoint
            | Self::HoldOverflow
            | Self::HoldTimeout => Outcome::Unavailable,
            Self::BackendTls | Self::BackendFailed => Outcome::BackendFailed,
            Self::Timeout => Outcome::Timeout,
        }
    }
}
