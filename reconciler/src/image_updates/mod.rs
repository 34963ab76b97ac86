//! Follows registries for the images that overlays `track`, and commits their new versions.
//!
//! Git stays the only record: this loop changes no object, and the sync loop deploys its commits
//! like anyone's. It stores nothing, so a new leader decides the same from git, the forge and the
//! workloads.
//!
//! Read `tracker.rs` first (when), then `selection.rs` and `rollbacks.rs` (which version), and
//! `publisher.rs` (the commit or the pull request). `overlays.rs` finds the entries.

mod overlays;
mod port;
mod publisher;
mod repository;
mod rollbacks;
mod selection;
mod tracker;

pub use port::{Blocked, ImageUpdatePort, ImageUser, RegistryAnswer, WriteAccess};
pub use repository::{RepositoryKind, TrackedRepository};
pub use tracker::track_images;
