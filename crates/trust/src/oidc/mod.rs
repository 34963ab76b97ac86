//! Verifies OpenID Connect tokens.
//!
//! `token.rs` validates a token, `discovery.rs` fetches the provider's keys, `keys.rs` parses them,
//! and `signatures.rs` makes jsonwebtoken use ring.

mod discovery;
mod keys;
mod signatures;
mod token;

pub use discovery::FetchError;
pub use keys::ProviderKeys;
pub use token::{ExpectedClaims, OidcIdentity, OidcTokenError};
