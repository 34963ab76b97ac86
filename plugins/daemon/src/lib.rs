//! The scheduler of `kind: Daemon`, which runs one task on each eligible agent.
//!
//! This crate defines the manifest and decides when to roll back. The kernel decides which agents
//! are eligible and when a drain reaches the task, and the SDK's `Slots` restarts and updates the
//! tasks.

mod daemon;
mod rollback;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Daemons = Framework::new("daemon", env!("CARGO_PKG_VERSION")).kind::<daemon::Daemon>()
);
