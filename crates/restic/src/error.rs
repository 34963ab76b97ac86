//! Failures, classified by what an operator must do.

use std::fmt;

use kelson_model::text::truncate;
use serde::{Deserialize, Serialize};

/// Leaves space for the fix within a status message.
const MAX_DETAIL: usize = 400;
pub(crate) const DAMAGED: &str = "the repository is damaged";

/// What went wrong.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ErrorKind {
    /// The password does not open the repository.
    WrongKey,
    /// The store rejects the credentials or the user.
    Denied,
    /// The store has no space.
    Full,
    /// This node's disk has no space.
    TargetFull,
    /// The store does not answer.
    Unreachable,
    /// Data in the repository is missing or corrupt.
    Damaged,
    /// Another process holds a lock.
    Locked,
    /// The bucket does not exist.
    NoBucket,
    /// The repository does not exist.
    NoRepository,
    /// The store has another repository than expected, or none. The message has the fix.
    Unexpected,
    /// restic is missing or too old.
    NotInstalled,
    /// Anything else.
    #[serde(other)]
    Failed,
}

/// Lower-case phrases of restic's messages, in order of precedence. Its exit codes tell only a few
/// failures apart, and only in recent versions.
const PHRASES: [(ErrorKind, &[&str]); 8] = [
    (ErrorKind::WrongKey, &["wrong password"]),
    (
        ErrorKind::Full,
        &[
            "no space left",
            "quota exceeded",
            "quotaexceeded",
            "insufficient storage",
            "minimum free",
            "cap exceeded",
        ],
    ),
    (ErrorKind::NoBucket, &["bucket does not exist"]),
    (ErrorKind::Locked, &["is already locked"]),
    (
        ErrorKind::Denied,
        &[
            "access denied",
            "permission denied",
            "read-only file system",
            "access key id",
            "request signature",
            "403 forbidden",
        ],
    ),
    (
        ErrorKind::Unreachable,
        &[
            "dial tcp",
            "connection reset",
            "connection closed",
            "i/o timeout",
            "x509:",
            "tls:",
            "stale file handle",
            "is not connected",
            "bad gateway",
            "service unavailable",
        ],
    ),
    (
        ErrorKind::Damaged,
        &[
            "ciphertext verification",
            "contains errors",
            "is damaged",
            "invalid data returned",
            "not found in",
            "does not match",
            "is too short",
            "could not be loaded",
            "decrypting blob",
            "unknown blob",
        ],
    ),
    (
        ErrorKind::NoRepository,
        &[
            "repository does not exist",
            "config: no such file",
            "config file: stat: the specified",
        ],
    ),
];

/// A failed operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Error {
    /// Its class.
    pub kind: ErrorKind,
    /// The details.
    pub message: String,
}

impl Error {
    /// An error of a class.
    pub fn new(kind: ErrorKind, message: impl ToString) -> Self {
        Self {
            kind,
            message: truncate(&message.to_string(), MAX_DETAIL),
        }
    }

    /// An error without a class, whose message stands alone.
    pub fn failed(message: impl ToString) -> Self {
        Self::new(ErrorKind::Failed, message)
    }

    /// Whether a text has a displayed error of the class [`ErrorKind::Damaged`].
    pub fn tells_of_damage(text: &str) -> bool {
        text.contains(DAMAGED)
    }

    /// Classifies the messages of a process.
    pub(crate) fn classify(lines: &[String]) -> Self {
        let text = lines.join("; ");
        let lower = text.to_lowercase();
        let found = PHRASES
            .iter()
            .find(|it| it.1.iter().any(|phrase| lower.contains(phrase)));
        match found {
            Some((kind, _)) => Self::new(*kind, text),
            None => Self::failed(format!("restic: {text}")),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (what, fix) = match self.kind {
            ErrorKind::WrongKey => (
                "the password does not open the repository",
                "use the one that it was created with",
            ),
            ErrorKind::Denied => (
                "the store denies access",
                "check the credentials, or the owner and mode of the directory",
            ),
            ErrorKind::Full => ("the store is full", "add space to it"),
            ErrorKind::TargetFull => (
                "the node's disk is full",
                "free space there, or use another node",
            ),
            ErrorKind::Unreachable => (
                "the store is unreachable",
                "check its address or mount on the node",
            ),
            ErrorKind::Damaged => (
                DAMAGED,
                "other backups may be intact; take a new one with `kelson backup create`",
            ),
            ErrorKind::Locked => (
                "the repository is locked",
                "retry when that process ends, or 30 minutes after it has crashed",
            ),
            ErrorKind::NoBucket => (
                "the store has no such bucket",
                "create it, or correct the URL",
            ),
            ErrorKind::NoRepository => ("the store has no such repository", "check its URL"),
            ErrorKind::NotInstalled => (
                "restic 0.14 or later is required",
                "install it on the node, for example with `apt install restic`",
            ),
            ErrorKind::Unexpected | ErrorKind::Failed => return f.write_str(&self.message),
        };
        write!(f, "{what} ({}); {fix}", self.message)
    }
}

impl std::error::Error for Error {}

/// For files of this node.
impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        match error.kind() {
            std::io::ErrorKind::StorageFull => Self::new(ErrorKind::TargetFull, error),
            _ => Self::failed(error),
        }
    }
}
