//! The store against a real registry and against scripted servers, all on loopback.
#![expect(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests")]

mod artifacts;
mod cache;
mod credentials;
mod fixtures;
mod jobs;
mod layers;
mod layout;
mod protocol;
mod real_registry;
mod signatures;
mod tags;
