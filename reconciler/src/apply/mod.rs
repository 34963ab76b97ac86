//! Sends a plan and the source's status to the kernel, in requests that each fit one log entry.

pub(crate) mod execute;
pub(crate) mod renames;
pub(crate) mod size_limits;
pub(crate) mod source_status;
pub(crate) mod stage;
pub(crate) mod submit;
