//! Repositories elsewhere, with real git, ssh and gpg, and servers on loopback.
#![expect(clippy::unwrap_used, reason = "tests")]

mod cluster_credentials;
mod declaring;
mod fetching;
mod forge;
mod image_pull_requests;
mod image_updates;
mod origin;
mod signing;
mod tracking;
mod transports;
mod webhooks;
