//! Task status, messages and stops.

mod record_statuses;
mod releases;
mod restart_workload;
mod retention;
pub(crate) mod scale;
mod security;
mod stop_task;
pub(crate) mod workload_record;

pub(crate) use restart_workload::{exec, restart};
