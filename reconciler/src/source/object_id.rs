//! Git object IDs of blobs and commits.

use std::fmt;
use std::str::FromStr;

use git2::Oid;
use kelson_model::id::Revision;

const BYTES: usize = 20;

/// A string is not an object ID of 40 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an object id has 40 hexadecimal digits")]
pub struct ParseObjectIdError;

fn parse(text: &str) -> Result<[u8; BYTES], ParseObjectIdError> {
    hex::FromHex::from_hex(text).map_err(|_| ParseObjectIdError)
}

fn write(raw: &[u8], out: &mut fmt::Formatter<'_>) -> fmt::Result {
    out.write_str(&hex::encode(raw))
}

/// The ID of a file's content. Files with equal IDs have equal bytes, in any commit and repository.
/// It prints as 40 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobId([u8; BYTES]);

impl BlobId {
    /// Makes an id from its 20 bytes.
    pub const fn from_bytes(raw: [u8; 20]) -> Self {
        Self(raw)
    }

    /// Returns the 20 bytes.
    pub const fn as_bytes(&self) -> &[u8; 20] {
        &self.0
    }

    pub(super) fn from_oid(oid: Oid) -> Self {
        let mut raw = [0; BYTES];
        for (to, from) in raw.iter_mut().zip(oid.as_bytes()) {
            *to = *from;
        }
        Self(raw)
    }

    pub(super) fn oid(self) -> Result<Oid, git2::Error> {
        Oid::from_bytes(&self.0)
    }
}

impl FromStr for BlobId {
    type Err = ParseObjectIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map(Self)
    }
}

impl fmt::Display for BlobId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(&self.0, out)
    }
}

impl fmt::Debug for BlobId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write(&self.0, out)
    }
}

/// Converts a revision to a git object ID.
pub(super) fn oid_of(revision: &Revision) -> Result<Oid, git2::Error> {
    Oid::from_str(revision.as_str())
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn an_id_prints_as_it_was_parsed() {
        let text = "00ff0123456789abcdef0123456789abcdefa0b1";
        assert_eq!(text.parse::<BlobId>().unwrap().to_string(), text);
    }

    #[test]
    fn anything_but_forty_hex_digits_is_rejected() {
        for text in [
            "",
            "00ff",
            "zzff0123456789abcdef0123456789abcdefa0b1",
            "+0ff0123456789abcdef0123456789abcdefa0b1",
        ] {
            assert_eq!(text.parse::<BlobId>(), Err(ParseObjectIdError), "{text}");
        }
    }
}
