//! Telling those outside the cluster what has happened: webhooks, commands and forges.
//!
//! Git names a receiver and no more. Where it is, its secret, and which sources may use it lie in
//! a folder of the member, so that a commit can neither run a command nor send a secret elsewhere.
//!
//! Read `notifier.rs` first (queues and retries), then `receiver.rs` (the folder). `webhook.rs`,
//! `command.rs` and `forge.rs` are the ways out; `comment.rs` puts a plan into a merge request, for
//! the command line.

mod command;
mod comment;
mod forge;
mod notifier;
mod pending;
mod receiver;
mod undelivered;
mod webhook;

pub use comment::Posted;
pub use forge::{Dialect, Forge};
pub use notifier::{Notifier, Pace, Telling};
pub use undelivered::Undelivered;
