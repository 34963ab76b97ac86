//! The scheduler of `kind: Daemon`: a task on each agent that suits it.
//!
//! It decides what a manifest of a Daemon says. Which agents suit, and when a drain has come to
//! them, the kernel tells; how tasks are kept running and rolled is the SDK's `Slots`.

mod daemon;

use kelson_sdk::Framework;

kelson_sdk::export_framework!(
    Daemons = Framework::new("daemon", env!("CARGO_PKG_VERSION")).kind::<daemon::Daemon>()
);
