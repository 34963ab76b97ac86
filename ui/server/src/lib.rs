//! The server side of the web UI, whose source is in `ui/`.
//!
//! This crate serves the bundle and gets the browser a bearer token. It authorizes nothing and
//! stores nothing: the API checks the token on every request, so a login is valid on any member.
//! The binary passes the bundle in, so that a new bundle rebuilds no library.
//!
//! Read `assets.rs` first, then `oidc.rs` (what a member serves) and `proxy.rs` (what `kelson ui`
//! serves). The tests are browser tests, in `ui/tests`.

mod assets;
mod discovery;
mod error;
mod oidc;
mod proxy;
mod upstream;

pub use assets::Bundle;
pub use oidc::{OidcClient, member_routes};
pub use proxy::Proxy;
