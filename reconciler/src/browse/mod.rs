//! Read-only access to the repositories of sources, for the HTTP API.
//!
//! `repository.rs` resolves branches and commits, `diff.rs` compares two of them, and `plan.rs`
//! turns a dry run into a response. A response contains only manifests and the files that they
//! reference: the rest of a repository may be private.

mod budget;
mod diff;
mod plan;
mod repository;

pub use plan::revision_plan;
pub use repository::{BrowseError, Repository};
