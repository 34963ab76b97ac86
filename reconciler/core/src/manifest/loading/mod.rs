//! Loads all manifests of a commit, incrementally. Read `commit.rs` first.

pub(crate) mod commit;
pub(crate) mod directories;
pub(crate) mod file;
pub(crate) mod file_cache;
mod invalid_hooks;
mod invalid_moves;
pub(crate) mod links;
pub(crate) mod objects;
pub(crate) mod pending_kinds;
pub(crate) mod referenced_files;
pub(crate) mod resolve;
pub(crate) mod secrets;
pub(crate) mod source_digest;
