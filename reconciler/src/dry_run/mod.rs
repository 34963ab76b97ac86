//! Dry runs: validates manifests and plans what they would change, without changing anything.
//!
//! *Flow:* the caller fills a `Mirror` and calls `Planner::draft`, sends `Planner::preview_request`
//! to the kernel, and passes the answer to `Planner::report`. Nothing here contacts a kernel or
//! prints, so a server can use it as the CLI does.
//!
//! *Guarantees:* the steps come from the sync loop's own planner, and the preview from the real
//! schedulers on a fork of the state.

pub(crate) mod checker;
mod declarations;
pub(crate) mod error;
mod fleets;
pub(crate) mod framework_changes;
pub(crate) mod images;
pub(crate) mod namespace_scope;
pub(crate) mod offline;
pub(crate) mod overlays;
mod permissions;
pub(crate) mod planner;
pub(crate) mod report;
pub(crate) mod source_name;
mod upgrade_changes;
