//! Read-only commands for objects and tasks.

mod access_log;
pub(crate) mod describe;
mod describe_agent;
mod describe_task;
pub(crate) mod endpoints;
pub(crate) mod events;
pub(crate) mod get;
mod log_selection;
pub(crate) mod logs;
mod namespace_hints;
pub(crate) mod probe;
mod recommend;
pub(crate) mod rollup;
pub(crate) mod status;
mod status_clusters;
pub(crate) mod tasks;
pub(crate) mod timeline;
pub(crate) mod top;
pub(crate) mod wait;
pub(crate) mod why;
pub(crate) mod workload_record;
