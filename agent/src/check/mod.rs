//! Probing a task: over HTTP, gRPC or TCP, or by a program.

mod command;
mod grpc;
mod http;
mod once;
mod prober;
mod status_line;

pub use once::probe_once;
pub(crate) use prober::Prober;
