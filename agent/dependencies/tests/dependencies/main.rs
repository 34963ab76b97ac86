//! Lockfiles, the cache with scripted clients, and the real clients on small packages.
#![expect(clippy::unwrap_used, clippy::panic, reason = "tests")]

mod bootstrap;
mod cache;
mod host;
mod lockfiles;
mod real_clients;
mod support;
