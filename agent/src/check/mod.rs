//! Probing a task: over HTTP, over TCP, or by a program.

mod command;
mod http;
mod once;
mod prober;
mod status_line;

pub use once::probe_once;
pub(crate) use prober::Prober;
