//! Health and readiness probes: HTTP, gRPC, TCP and command.

mod command;
mod grpc;
mod http;
mod once;
mod prober;
mod status_line;

pub use once::probe_once;
pub(crate) use prober::Prober;
