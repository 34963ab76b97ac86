//! Repositories elsewhere, with real git, ssh and gpg, and servers on loopback.
#![expect(clippy::unwrap_used, reason = "tests")]

mod cluster_credentials;
mod declaring;
mod fetching;
mod forge;
mod origin;
mod signing;
mod transports;
mod webhooks;
