//! What holds of any bytes that come from outside: manifests, overlays, patches, requests to a
//! webhook, signed commits.
//!
//! This crate decides what counts as a finding. Each target is a function of bytes that panics if a
//! property does not hold; libFuzzer calls it with new inputs, and a test with those of `corpus/`.
//! It never starts a process, reads a clock or opens a socket.
//!
//! Read next: README.md, which explains how to run them, then `loader.rs`.

mod commit;
#[cfg(test)]
mod corpus;
mod faults;
mod loader;
mod overlays;
mod patches;
mod signatures;
mod standard;
mod webhooks;

pub use loader::loader;
pub use overlays::overlays;
pub use patches::patches;
pub use signatures::signatures;
pub use webhooks::webhooks;
