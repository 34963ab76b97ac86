//! The files of a task's log, which the shim writes and which the agent and log sinks read.
//!
//! `rotation` names the rotated files and counts deleted output, and `time_index` maps offsets to
//! times. The shim links this crate, so it has no dependencies.

pub mod rotation;
pub mod time_index;
