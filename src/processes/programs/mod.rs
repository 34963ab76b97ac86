//! The program of a member or an agent, and how another one takes its place in the same process.
//!
//! *Flow:* when the cluster says so, a program is fetched, checked and tried, and the process
//! becomes it (`replacing.rs`). It is on trial until the cluster says that its turn is over, and
//! installed from then on: whatever is started on this data directory becomes it (`running.rs`).
//! `folder.rs` is what stands on disk. *Guarantees:* nothing is started that the signer who is
//! pinned on this machine has not signed; a program that ends on trial, or is not counted on in
//! time, gives way to the one before it, or is killed by that (`watcher.rs`). *Assumes:* somebody
//! starts a process again that has died.

mod folder;
mod replacing;
mod running;
mod watcher;

pub(crate) use folder::digest_of;
pub(crate) use replacing::Abilities;
pub(super) use replacing::{Cue, Replacing};
pub(super) use running::Running;
pub(super) use watcher::{WATCH_TRIAL, watch_trial};
