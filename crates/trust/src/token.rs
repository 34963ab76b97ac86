//! The format of join tokens for nodes and access tokens for users.

use std::fmt;
use std::str::FromStr;

use kelson_model::access::Role;
use kelson_model::id::{Digest, TokenId};

use crate::error::TrustError;
use crate::redacted_string::Secret;

/// Random bytes of a token's secret.
const SECRET_BYTES: usize = 20;
const PREFIX: &str = "kjt_";
/// Maximum length of a token string.
const MAX_LINE: usize = 256;

/// A token's ID, role and secret, with the CA fingerprint by which its holder verifies the cluster.
///
/// It is written as `kjt_7.member.SECRET.FINGERPRINT`. `Debug` does not reveal the secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    /// Its number in the state.
    pub id: TokenId,
    /// The role that it grants.
    pub role: Role,
    /// The fingerprint of the CA.
    pub ca_fingerprint: Digest,
    secret: Secret,
}

impl Token {
    /// Generates a secret. The cluster stores only its [`hash_of`].
    ///
    /// # Errors
    /// The random source failed.
    pub fn new_secret() -> Result<Secret, TrustError> {
        Secret::random::<SECRET_BYTES>()
    }

    /// Creates a token from its parts.
    pub fn new(id: TokenId, role: Role, secret: Secret, ca_fingerprint: Digest) -> Self {
        Self {
            id,
            role,
            ca_fingerprint,
            secret,
        }
    }

    /// The hash of its secret, which is all that the cluster keeps.
    pub fn hash(&self) -> Digest {
        hash_of(&self.secret)
    }

    /// The token string, including the secret.
    pub fn to_line(&self) -> Secret {
        Secret::new(format!(
            "{PREFIX}{}.{}.{}.{}",
            self.id.0,
            self.role,
            self.secret.expose(),
            self.ca_fingerprint.hex()
        ))
    }
}

/// Hashes a token's secret. A plain hash suffices, because the secret is long and random.
pub fn hash_of(secret: &Secret) -> Digest {
    Digest::of(secret.expose().as_bytes())
}

/// Compares two hashes in constant time.
pub fn is_same_hash(one: &Digest, other: &Digest) -> bool {
    use subtle::ConstantTimeEq as _;
    one.hex().as_bytes().ct_eq(other.hex().as_bytes()).into()
}

/// An invalid token. The error does not quote the input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ParseTokenError;

impl fmt::Display for ParseTokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid token: expected a single line that begins with kjt_")
    }
}

impl std::error::Error for ParseTokenError {}

impl FromStr for Token {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        if text.len() > MAX_LINE {
            return Err(ParseTokenError);
        }
        let rest = text.strip_prefix(PREFIX).ok_or(ParseTokenError)?;
        let parts: Vec<&str> = rest.split('.').collect();
        let [id, role, secret, ca_fingerprint] = parts.as_slice() else {
            return Err(ParseTokenError);
        };
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if secret.len() != 2 * SECRET_BYTES || !secret.bytes().all(is_hex) {
            return Err(ParseTokenError);
        }
        Ok(Self {
            id: TokenId(id.parse().map_err(|_| ParseTokenError)?),
            role: role.parse().map_err(|_| ParseTokenError)?,
            ca_fingerprint: format!("sha256:{ca_fingerprint}")
                .parse()
                .map_err(|_| ParseTokenError)?,
            secret: Secret::new(*secret),
        })
    }
}

#[cfg(test)]
mod tests {
    #![expect(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn token() -> Token {
        let secret = Token::new_secret().unwrap();
        Token::new(TokenId(7), Role::Agent, secret, Digest::of(b"ca"))
    }

    #[test]
    fn a_token_round_trips_and_debug_hides_its_secret() {
        let token = token();
        let line = token.to_line();
        assert!(line.expose().starts_with("kjt_7.agent."));
        assert!(!line.expose().contains(char::is_whitespace));
        let read: Token = format!(" {}\n", line.expose()).parse().unwrap();
        assert_eq!(read, token);
        assert!(is_same_hash(&read.hash(), &token.hash()));
        let shown = format!("{token:?}");
        assert!(!shown.contains(token.secret.expose()), "{shown}");
    }

    #[test]
    fn an_invalid_token_is_rejected_without_being_quoted() {
        let line = token().to_line();
        let line = line.expose();
        let without_end = line.get(..line.len() - 1).unwrap();
        for text in [
            "",
            "kjt_",
            "kjt_7.agent.ab.cd",
            without_end,
            &line.replace("agent", "root"),
        ] {
            assert_eq!(text.parse::<Token>(), Err(ParseTokenError), "{text}");
        }
    }
}
