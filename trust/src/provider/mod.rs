//! Tokens of an identity provider (OpenID Connect): whom they name, and whether they hold.
//!
//! `token.rs` decides about a token, by the keys that the provider publishes; `keys.rs` reads
//! these, `fetch.rs` gets them; `signatures.rs` has ring check what jsonwebtoken reads.

mod fetch;
mod keys;
mod proxy;
mod retry_after;
mod signatures;
mod token;

pub use fetch::{Answer, Call, CallError, FetchError, Fetcher};
pub use keys::ProviderKeys;
pub use token::{BadToken, Expected, Provided};
