//! Verifies OpenID Connect tokens.
//!
//! `token.rs` validates a token, `keys.rs` parses the provider's keys, and `signatures.rs` makes
//! jsonwebtoken use ring. `fetch.rs` is the outbound HTTPS client, which other features use too.

mod fetch;
mod keys;
mod proxy;
mod retry_after;
mod signatures;
mod token;

pub use fetch::{FetchError, Fetcher, OutboundError, OutboundRequest, OutboundResponse};
pub use keys::ProviderKeys;
pub use token::{ExpectedClaims, OidcIdentity, OidcTokenError};
