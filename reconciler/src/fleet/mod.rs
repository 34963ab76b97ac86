//! The part of a sync loop that only a fleet has.
//!
//! `load/instances.rs` gives a fleet of files its instances without revisions. `assignment.rs`
//! chooses those, `rollout.rs` defers the updates that `steps` does not allow yet, and
//! `branches.rs` lists the branches of the other kind of fleet. `pull_requests.rs` gets them from a
//! forge instead, and posts what `comments.rs` derives. The decisions themselves are in
//! `kelson_reconciler_core::fleet`.

pub(crate) mod ancestry;
pub(crate) mod assignment;
pub(crate) mod branches;
mod comments;
mod pull_requests;
pub(crate) mod rollout;
