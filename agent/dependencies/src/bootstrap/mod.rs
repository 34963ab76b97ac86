//! The clients and runtimes that are fetched for a node that lacks them.
//!
//! *Flow*: micromamba is downloaded from conda-forge, and installs the lockfiles in this directory.
//! Each result is an ordinary entry of the cache.
//!
//! *Guarantees*: nothing is unpacked or run before its SHA-256 matches one in this directory.

pub(crate) mod micromamba;
mod pins;
pub(crate) mod trust_store;

pub(crate) use pins::Tool;
