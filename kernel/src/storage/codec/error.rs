//! Errors from encoding and decoding the log and snapshots.

use std::io;

use kelson_state::codec::CodecError as EncodingError;

/// An entry, reply or snapshot that this binary cannot encode or decode.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The encoding is invalid or unknown.
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    /// A format 1 envelope is invalid.
    #[error("the envelope cannot be read: {0}")]
    Envelope(#[from] prost::DecodeError),
    /// A newer binary wrote the data.
    #[error("this binary does not support version {0}")]
    Version(u32),
    /// A format 1 body is invalid or has unknown content.
    #[error("the body cannot be read: {0}")]
    Body(#[from] rmp_serde::decode::Error),
    /// A group of entries ends within one of them.
    #[error("the group of entries is truncated")]
    TruncatedGroup,
    /// The magic number does not match.
    #[error("this is not a snapshot of a kernel")]
    NotASnapshot,
    /// A chunk is corrupt.
    #[error("the snapshot is damaged: {0}")]
    Damaged(&'static str),
    /// It could not be read or written.
    #[error("the snapshot cannot be read or written: {0}")]
    Io(#[from] io::Error),
}

impl CodecError {
    /// Whether a newer binary wrote the data. Checksums have already ruled out corruption.
    pub(crate) fn is_newer(&self) -> bool {
        matches!(
            self,
            Self::Version(_)
                | Self::Encoding(EncodingError::Version { .. } | EncodingError::Unknown { .. })
        )
    }
}
