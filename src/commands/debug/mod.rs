//! Commands that enter a running task.

pub(crate) mod exec;
pub(crate) mod port_forward;
mod running_task;
mod terminal;
