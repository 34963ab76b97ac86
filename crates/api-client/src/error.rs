//! Why a request failed.

use std::fmt;

use kelson_model::code::ToldCode;

/// The causes that a caller handles differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request, the address or the credentials are invalid.
    Invalid,
    /// No member can be reached, or the connection was lost.
    Unavailable,
    /// The response did not arrive in time.
    TimedOut,
    /// The kernel refused the request, or its response cannot be decoded.
    Refused,
}

impl ErrorKind {
    /// Classifies the HTTP status of a failed request.
    pub fn from_status(status: u16) -> Self {
        match status {
            400 | 405 | 413 | 415 | 422 => Self::Invalid,
            408 | 504 => Self::TimedOut,
            502 | 503 => Self::Unavailable,
            _ => Self::Refused,
        }
    }
}

/// A failed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientError {
    /// The cause.
    pub kind: ErrorKind,
    /// The kernel's error code, if it sent one.
    pub code: Option<ToldCode>,
    /// What failed.
    pub message: String,
    /// How to fix it.
    pub hint: Option<String>,
}

impl ClientError {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            kind,
            code: None,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }

    pub(crate) fn with_code(mut self, code: impl Into<ToldCode>) -> Self {
        self.code = Some(code.into());
        self
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into()).filter(|hint| !hint.is_empty());
        self
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.code {
            Some(code) => write!(f, "{code}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl std::error::Error for ClientError {}
