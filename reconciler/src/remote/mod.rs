//! Repositories elsewhere: a mirror of each on the member, whose signatures count, and webhooks.
//!
//! This room decides how a repository is reached, what of it is let onto the member, and whether a
//! commit is signed by somebody who may. It never decides whether a commit is applied, and reads no
//! file of one: [`source`](crate::source) reads the mirror like any local repository.
//!
//! *Flow.* [`Remote::fetch`] asks which commit is meant, brings it if it is new, and moves the
//! branch [`FOLLOWED`] of the mirror. [`pause`] says when to ask again, and [`serve_webhooks`] when
//! to ask at once. [`Remote::verify`] comes before a revision is applied, [`Remote::keep`] with it.
//!
//! *Guarantees.* A failure leaves the mirror as it was. Every program that is started is bounded in
//! time, memory and output, asks nobody anything, and ends with the future that waits for it, or
//! with the member.
//!
//! *Assumes.* `sh` and `git` on the member; `ssh`, `ssh-keygen` and `gpg` where they are asked for.
//!
//! Read next: `following.rs`, then `mirror.rs` (the disk) and `access.rs` (the network). Why it is
//! the system's git is in docs/decisions/0038-the-systems-git.md.

mod access;
mod delivery;
mod error;
mod following;
mod home;
mod mirror;
mod pace;
mod program;
mod signatures;
mod webhooks;

pub use access::Reach;
pub use delivery::{Proof, Seen, prove};
pub use error::RemoteError;
pub use following::{Bounds, Fetched, Remote};
pub use home::{Home, Opener, sweep};
pub use kelson_reconciler_core::manifest::{check_git, check_verify};
pub use mirror::FOLLOWED;
pub use pace::pause;
pub use signatures::Verified;
pub use webhooks::{Hooked, serve_webhooks};
