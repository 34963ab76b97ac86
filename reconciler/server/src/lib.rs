//! Runs the reconciler inside a kernel member.
//!
//! Neither the kernel nor the reconciler imports the other. This crate implements the interfaces
//! that each expects: the reconciler gets the member's sandbox, keys and registry client, and the
//! API gets repositories and packages. Read `leader_loops.rs` first, then `git_port.rs`.

mod catalog;
mod declared_sources;
mod git_port;
mod image_port;
mod image_updates;
mod leader_loops;
mod package_port;
mod policies;
#[cfg(test)]
mod release_model;
mod validator;

pub use catalog::built_in_catalog;
pub use declared_sources::{remote_directories, run_webhooks};
pub use git_port::MemberRepositories;
pub use leader_loops::leader_loops;
pub use policies::policy_denials;
pub use validator::validate_spec;
