//! Fetches remote repositories into mirrors on the member, verifies signatures, and receives
//! webhooks.
//!
//! This module decides how a repository is accessed, which objects are admitted, and whether a
//! commit has a trusted signature. It never decides whether a commit is applied and reads none of
//! its files: [`source`](crate::source) reads the mirror like any local repository.
//!
//! *Flow.* [`Remote::fetch`] resolves the selected commit, fetches it if it is new, and moves the
//! mirror's [`TRACKING_BRANCH`]. [`next_fetch_delay`] schedules the next poll, and
//! [`serve_webhooks`] triggers an immediate one. [`Remote::verify`] is called before a revision is
//! applied, and [`Remote::keep`] when it is.
//!
//! *Guarantees.* A failure leaves the mirror unchanged. Every subprocess is bounded in time, memory
//! and output, never prompts, and is killed when its future is dropped or the member exits.
//!
//! *Assumes.* `sh` and `git` on the member; `ssh`, `ssh-keygen` and `gpg` where a source needs
//! them.
//!
//! Read next: `fetch.rs`, then `mirror.rs` (storage) and `git_credentials.rs` (network).
//! `push.rs` is the only writer of a remote.
//! decisions/0038-the-systems-git.md explains why the system's git is used.

mod directories;
mod error;
mod fetch;
mod file_log;
mod git_credentials;
mod mirror;
mod poll_interval;
mod push;
mod registry_events;
mod signatures;
mod subprocess;
mod webhook_auth;
mod webhooks;

pub use directories::{RemoteDirectories, SourceSecretOpener, remove_unused_mirrors};
pub use error::RemoteError;
pub use fetch::{FetchLimits, Fetched, Remote};
pub use git_credentials::AccessIdentity;
pub use kelson_reconciler_core::manifest::{check_git, check_verify};
pub use mirror::TRACKING_BRANCH;
pub use poll_interval::next_fetch_delay;
pub(crate) use push::{NewCommit, Push};
pub use signatures::Verified;
pub use webhook_auth::{ReplayCache, WebhookProof, authenticate_webhook};
pub use webhooks::{WebhookSources, serve_webhooks};
