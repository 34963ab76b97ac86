//! The sync loop. `supervisor.rs` starts one for each source, `event_loop.rs` decides when it
//! runs, and `pass.rs` is one reconciliation.

pub(crate) mod drift;
pub(crate) mod event_loop;
pub(crate) mod fetcher;
mod instance_pool;
pub(crate) mod pass;
pub(crate) mod retry;
pub(crate) mod revert_backoff;
mod sibling_manifests;
pub(crate) mod sibling_sources;
pub(crate) mod supervisor;
pub(crate) mod uncommitted;
