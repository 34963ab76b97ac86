//! Decodes text files: UTF-8, or UTF-16 with a byte order mark.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE};

use super::lines::Lines;
use super::tree::Position;

/// Why a file is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeCause {
    /// It has an invalid UTF-8 sequence.
    #[error("the file is not UTF-8")]
    Utf8,
    /// It has the byte order mark of UTF-16, and an invalid code unit.
    #[error("the file is not UTF-16")]
    Utf16,
    /// It has a NUL character.
    #[error("the file is binary, UTF-32, or UTF-16 without a byte order mark")]
    Nul,
}

/// A file that is not text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{cause} (line {}, column {}); save it as UTF-8", position.line, position.column)]
pub struct DecodeError {
    /// What is wrong.
    pub cause: DecodeCause,
    /// The first invalid character.
    pub position: Position,
}

/// Decodes a text file, without its byte order mark.
///
/// # Errors
/// It is malformed, or has a NUL character.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, DecodeError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let malformed = is_malformed.then(|| text.find(char::REPLACEMENT_CHARACTER));
    let (at, cause) = match (text.find('\0'), malformed.flatten()) {
        (None, None) => return Ok(text),
        (Some(at), _) => (at, DecodeCause::Nul),
        (None, Some(at)) if encoding == UTF_8 => (at, DecodeCause::Utf8),
        (None, Some(at)) => (at, DecodeCause::Utf16),
    };
    let position = Lines::new(&text).position(at);
    Err(DecodeError { cause, position })
}

/// Decodes a file as far as possible, for searching one that may be invalid.
pub fn decode_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

/// Encodes a text with the encoding and the byte order mark of `original`.
pub fn encode_like(original: &[u8], text: &str) -> Vec<u8> {
    let (encoding, mark) = Encoding::for_bom(original).unwrap_or((UTF_8, 0));
    let mut bytes = original.get(..mark).unwrap_or_default().to_vec();
    // encoding_rs does not encode UTF-16.
    if encoding == UTF_8 {
        bytes.extend(text.bytes());
    } else if encoding == UTF_16BE {
        bytes.extend(text.encode_utf16().flat_map(u16::to_be_bytes));
    } else {
        bytes.extend(text.encode_utf16().flat_map(u16::to_le_bytes));
    }
    bytes
}
