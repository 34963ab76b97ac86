//! IDs, which print with a short prefix, and content digests and git revisions.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A string is not a valid ID, digest or revision.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not {wanted}")]
pub struct ParseIdError {
    /// The input, truncated to 80 characters.
    pub text: String,
    /// The expected syntax, with an example.
    pub wanted: &'static str,
}

impl ParseIdError {
    fn new(text: &str, wanted: &'static str) -> Self {
        Self {
            text: text.chars().take(80).collect(),
            wanted,
        }
    }
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident, $prefix:literal, $wanted:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        #[derive(JsonSchema)]
        #[serde(transparent)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.strip_prefix($prefix)
                    .and_then(|digits| digits.parse().ok())
                    .map(Self)
                    .ok_or_else(|| ParseIdError::new(text, $wanted))
            }
        }
    };
}

id!(/// Identifies a task. IDs are never reused.
    TaskId, "tsk_", "a task id such as tsk_1");
id!(/// Identifies an agent.
    AgentId, "agt_", "an agent id such as agt_1");
id!(/// Identifies a join token or an access token.
    TokenId, "tok_", "a token id such as tok_1");
id!(/// Identifies a kernel member. IDs are never reused.
    MemberId, "mbr_", "a member id such as mbr_1");
id!(/// Identifies a volume. IDs are never reused.
    VolumeId, "vol_", "a volume id such as vol_1");
id!(/// Identifies a workload from its creation to its removal. A re-created one gets a new ID.
    WorkloadId, "wkl_", "a workload id such as wkl_1");

/// The index of an entry in the replicated log, and so of a state.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(transparent)]
pub struct Index(pub u64);

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

fn is_lower_hex(text: &str) -> bool {
    text.bytes()
        .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

/// Decodes hex into an array, padded with zeros.
fn decode_hex<const N: usize>(hex: &str) -> [u8; N] {
    let mut bytes = [0; N];
    for (byte, decoded) in bytes.iter_mut().zip(hex::decode(hex).unwrap_or_default()) {
        *byte = decoded;
    }
    bytes
}

/// The sha256 of some content, 64 lower-case hex digits; prints as `sha256:…`.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct Digest(String);

impl Digest {
    /// Hashes `content`.
    pub fn of(content: &[u8]) -> Self {
        let mut digester = Digester::default();
        digester.update(content);
        digester.finish()
    }

    /// The 64 hex digits, without the `sha256:` in front.
    pub fn hex(&self) -> &str {
        &self.0
    }

    /// Its leading bits as a number below 2^53, which every guest language can represent.
    pub fn number(&self) -> u64 {
        let first = self.0.get(..13);
        first
            .and_then(|hex| u64::from_str_radix(hex, 16).ok())
            .unwrap_or(0)
    }

    /// The raw hash.
    pub fn to_bytes(&self) -> [u8; 32] {
        decode_hex(&self.0)
    }

    /// Wraps a raw hash.
    pub fn from_bytes(hash: &[u8; 32]) -> Self {
        Self(hex::encode(hash))
    }
}

/// Hashes content incrementally.
#[derive(Debug, Clone, Default)]
pub struct Digester(sha2::Sha256);

impl Digester {
    /// Adds a chunk.
    pub fn update(&mut self, chunk: &[u8]) {
        sha2::Digest::update(&mut self.0, chunk);
    }

    /// The digest of the concatenated chunks.
    pub fn finish(self) -> Digest {
        Digest(hex::encode(sha2::Digest::finalize(self.0)))
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.0)
    }
}

impl FromStr for Digest {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.strip_prefix("sha256:") {
            Some(hex) if hex.len() == 64 && is_lower_hex(hex) => Ok(Self(hex.to_owned())),
            _ => Err(ParseIdError::new(
                text,
                "a digest: sha256: and 64 lower-case hex digits",
            )),
        }
    }
}

impl TryFrom<String> for Digest {
    type Error = ParseIdError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

/// A commit id: 40 lower-case hex digits.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(try_from = "String", into = "String")]
pub struct Revision(String);

impl Revision {
    /// The abbreviated hash: its first seven digits.
    pub fn short(&self) -> &str {
        self.0.get(..7).unwrap_or(&self.0)
    }

    /// All 40 digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The raw commit ID.
    pub fn to_bytes(&self) -> [u8; 20] {
        decode_hex(&self.0)
    }

    /// Wraps a raw commit ID.
    pub fn from_bytes(id: &[u8; 20]) -> Self {
        Self(hex::encode(id))
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Revision {
    type Err = ParseIdError;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.len() == 40 && is_lower_hex(text) {
            Ok(Self(text.to_owned()))
        } else {
            Err(ParseIdError::new(
                text,
                "a revision of 40 lower-case hex digits",
            ))
        }
    }
}

impl TryFrom<String> for Revision {
    type Error = ParseIdError;
    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<Revision> for String {
    fn from(revision: Revision) -> Self {
        revision.0
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn ids_print_with_a_prefix_and_parse_back() {
        assert_eq!(TaskId(7).to_string(), "tsk_7");
        assert_eq!("tsk_7".parse::<TaskId>().unwrap(), TaskId(7));
        assert!("agt_7".parse::<TaskId>().is_err());
    }

    #[test]
    fn the_empty_input_has_the_known_digest() {
        let known = "sha256:e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!(Digest::of(b"").to_string(), known);
        assert_eq!(known.parse::<Digest>().unwrap(), Digest::of(b""));
    }

    #[test]
    fn digests_and_revisions_round_trip_through_bytes() {
        let digest = Digest::of(b"");
        let bytes = digest.to_bytes();
        assert_eq!((bytes.first(), bytes.last()), (Some(&0xe3), Some(&0x55)));
        assert_eq!(digest.number(), 0xe_3b0c_4429_8fc1);
        assert_eq!(Digest::from_bytes(&bytes), digest);
        let revision: Revision = "0123456789abcdef0123456789abcdef01234567".parse().unwrap();
        assert_eq!(Revision::from_bytes(&revision.to_bytes()), revision);
    }
}
