//! Task status, messages and stops.

mod record_statuses;
mod stop_task;
