//! Encoding and decoding errors.

/// Bytes that this binary cannot decode, or a value that it must not encode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The data ends in the middle of a value.
    #[error("unexpected end of data")]
    Truncated,
    /// Bytes remain after the value.
    #[error("{0} trailing bytes")]
    Trailing(usize),
    /// An integer is out of range or not minimally encoded.
    #[error("a number is out of range or has an overlong encoding")]
    Number,
    /// A list cannot fit in the remaining bytes.
    #[error("{count} items are declared, but only {left} bytes remain")]
    Count {
        /// The declared number of items.
        count: u64,
        /// The remaining bytes.
        left: usize,
    },
    /// A string is not valid UTF-8.
    #[error("a string is not valid UTF-8")]
    InvalidUtf8,
    /// An unknown tag.
    #[error("{what} {number} is not supported by this binary")]
    Unknown {
        /// The kind of tag, such as `command`, `table` or `task state`.
        what: &'static str,
        /// The tag.
        number: u64,
    },
    /// A newer binary wrote the data.
    #[error("version {version} of {what} is not supported by this binary")]
    Version {
        /// The versioned item.
        what: &'static str,
        /// The version.
        version: u64,
    },
    /// A well-formed value is invalid at its position.
    #[error("this is not {0}")]
    Value(&'static str),
    /// Keys are unsorted or duplicated.
    #[error("{0} are out of order or contain a duplicate")]
    Order(&'static str),
    /// A value needs a newer cluster version.
    #[error("{what} requires cluster version {since}, but the cluster has version {version}")]
    NotYet {
        /// The command, or the field.
        what: &'static str,
        /// The required cluster version.
        since: u32,
        /// The current cluster version.
        version: u32,
    },
    /// A row exceeds the size that readers accept.
    #[error("a row of {what} has {bytes} bytes, which exceeds the limit")]
    TooLarge {
        /// The table.
        what: &'static str,
        /// The row's size.
        bytes: usize,
    },
}
