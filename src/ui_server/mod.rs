//! The server side of the web UI, whose source is in `ui/`.
//!
//! This module serves the bundle and gets the browser a bearer token. It authorizes nothing and
//! stores nothing: the API checks the token on every request, so a login is valid on any member.
//!
//! Read `assets.rs` first, then `oidc.rs` (what a member serves) and `proxy.rs` (what `kelson ui`
//! serves). The tests are browser tests, in `ui/tests`.

mod assets;
mod discovery;
mod error;
mod oidc;
mod proxy;
mod upstream;

pub(crate) use assets::Bundle;
pub(crate) use oidc::{OidcClient, member_routes};
pub(crate) use proxy::Proxy;
