//! Parses the signer keys of a Source and the signature of a commit.
//!
//! This module does not verify signatures.

use kelson_model::declared::{Verify, VerifyMode};

use super::git::FieldViolation;

const MAX_SIGNERS: usize = 256;
const MAX_SIGNER_BYTES: usize = 256 << 10;
const MAX_NAME_CHARS: usize = 80;

/// Validates the `verify` section of a Source. Field names are relative to it.
pub fn check_verify(verify: &Verify) -> Vec<FieldViolation> {
    let violation = |message: String, hint: &str| ("signers", message, hint.to_owned());
    if verify.signers.len() > MAX_SIGNERS {
        let message = format!("there are more than {MAX_SIGNERS} signers");
        return vec![violation(message, "list only the keys that sign merges")];
    }
    if verify.signers.is_empty() && verify.mode != VerifyMode::Off {
        let message = "no commit can be verified without signers".to_owned();
        return vec![violation(message, "list their public keys")];
    }
    let hint = "use the line from an OpenSSH .pub file, or the output of `gpg --export --armor`";
    let numbered = (1_usize..).zip(&verify.signers);
    let invalid = numbered.filter(|(_, text)| PublicKey::parse(text).is_none());
    invalid
        .map(|(number, _)| violation(format!("signer {number} is not a public key"), hint))
        .collect()
}

/// One of the signers of a Source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicKey {
    /// An OpenSSH key.
    Ssh {
        /// Only the key type and base64 data, so that ssh-keygen cannot read an option or another
        /// line from it.
        key: String,
        /// The display name: the key's comment, or its last characters.
        name: String,
    },
    /// An armored OpenPGP block.
    OpenPgp(String),
}

impl PublicKey {
    /// Parses a key, checking only its syntax.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        if text.len() > MAX_SIGNER_BYTES {
            return None;
        }
        if text.starts_with("-----BEGIN PGP PUBLIC KEY BLOCK-----") {
            let is_complete = text.ends_with("-----END PGP PUBLIC KEY BLOCK-----");
            let is_public = !text.contains("PRIVATE KEY");
            return (is_complete && is_public).then(|| Self::OpenPgp(format!("{text}\n")));
        }
        let (kind, rest) = text.split_once(' ')?;
        let (key, comment) = rest.split_once(' ').unwrap_or((rest, ""));
        let has_only = |text: &str, more: &str| {
            text.chars()
                .all(|c| c.is_ascii_alphanumeric() || more.contains(c))
        };
        let is_key = ["ssh-", "ecdsa-", "sk-"]
            .iter()
            .any(|it| kind.starts_with(it))
            && has_only(kind, "-@.")
            && key.starts_with("AAAA")
            && has_only(key, "+/=")
            && !comment.contains(char::is_control);
        let name = match comment.trim() {
            "" => format!("{kind} …{}", key.get(key.len().saturating_sub(12)..)?),
            comment => comment.chars().take(MAX_NAME_CHARS).collect(),
        };
        let key = format!("{kind} {key}");
        is_key.then_some(Self::Ssh { key, name })
    }
}

/// A commit split into its signature and the signed payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SignedCommit {
    /// The commit without its `gpgsig` header.
    pub payload: Vec<u8>,
    /// The armoured signature.
    pub signature: Vec<u8>,
}

impl SignedCommit {
    /// Splits a raw commit. Returns `None` if the signature is missing, incomplete or repeated, or
    /// if it precedes the committer, where it would hide signed parents from git.
    pub fn parse(commit: &[u8]) -> Option<Self> {
        let (mut payload, mut signature) = (Vec::new(), Vec::new());
        let (mut has_committer, mut is_inside, mut is_message) = (false, false, false);
        for line in commit.split_inclusive(|byte| *byte == b'\n') {
            is_message |= line == b"\n";
            let first = line.strip_prefix(b"gpgsig ").filter(|_| !is_message);
            if first.is_some() && !(has_committer && signature.is_empty()) {
                return None;
            }
            let part = first.or(line.strip_prefix(b" ").filter(|_| is_inside));
            is_inside = part.is_some();
            has_committer |= line.starts_with(b"committer ");
            match part {
                Some(part) if part.ends_with(b"\n") => signature.extend_from_slice(part),
                Some(_) => return None,
                None => payload.extend_from_slice(line),
            }
        }
        (!signature.is_empty()).then_some(Self { payload, signature })
    }
}
