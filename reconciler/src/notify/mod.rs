//! Sends notifications about revisions to webhooks, commands and forges.
//!
//! Git only names a receiver. Its address, its secret and the sources that may use it are in a
//! directory on the member, so a commit can neither run a command nor redirect a secret.
//!
//! Read `notifier.rs` first (queues and retries), then `receiver.rs` (the directory). `webhook.rs`,
//! `command.rs` and `forge.rs` are the transports. `format.rs` has the bodies of webhooks.
//! `comment.rs` posts a comment to a pull request, and `pull_request.rs` lists and opens those,
//! through the receiver that `forge_access.rs` finds.

mod command;
mod comment;
mod delivery_error;
mod forge;
mod forge_access;
mod format;
mod github_app;
mod health;
mod notifier;
mod pending;
mod pull_request;
mod receiver;
mod webhook;

pub use comment::Posted;
pub use delivery_error::DeliveryError;
pub use forge::{Forge, ForgeKind};
pub(crate) use forge_access::{ForgeAccess, ForgeReceiver};
pub use notifier::{DeliveryHandle, DeliveryLimits, Notifier};
pub(crate) use pull_request::PullRequestState;
