//! Probing a task: over HTTP, over TCP, or by a program.

mod command;
mod http;
mod once;
mod prober;

pub use once::probe_once;
pub(crate) use prober::Prober;
