//! The reconciler's pure logic: from the bytes of manifests to a plan.
//!
//! A revision becomes desired objects ([`manifest`]), their difference from the observed objects
//! ([`diff`]) becomes ordered steps and holds ([`plan`]), and [`render`] and [`review`] present
//! those. The same difference without a new commit is [`drift`]; one comparison serves both, so
//! they cannot disagree. Frameworks bring their own kinds as schemas, and `Service` is no
//! exception.
//!
//! This crate reads no git repository, kernel or clock: all of them are arguments. Error codes are
//! in `crates/model/src/code.rs`. Read `manifest/loading/commit.rs` first, then `plan/make.rs`.

pub mod diff;
pub mod drift;
pub mod fleet;
mod hook_stamp;
pub mod manifest;
pub mod observed;
mod order;
pub mod pinning;
pub mod plan;
pub mod render;
pub mod review;
pub mod template;
pub mod window;
